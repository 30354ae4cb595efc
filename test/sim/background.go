package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"
)

// background is what goes on beside the workers, from before their first call until the last fault
// has ended: the resident, and in most runs the features (features.go).
type background struct {
	*cluster
	load     *workload
	resident *resident
	features *features // nil: they are off
	stopped  chan struct{}
	running  sync.WaitGroup
}

func (c *cluster) startBackground(load *workload, withFeatures bool) (b *background, err error) {
	b = &background{cluster: c, load: load, stopped: make(chan struct{})}
	if withFeatures {
		if b.features, err = c.turnFeaturesOn(); err != nil {
			return nil, fmt.Errorf("turn the features on: %w", err)
		}
	}
	if b.resident, err = load.newResident(); err != nil {
		return nil, errors.Join(fmt.Errorf("mount: %w", err), b.features.close())
	}
	b.repeat(residentHost, 2*time.Second, func(*rand.Rand) error { return b.resident.step(withFeatures) })
	if f := b.features; f != nil {
		for _, a := range f.activities() {
			b.repeat(a.name, a.usual, func(random *rand.Rand) error {
				defer c.holdTrueMaster()()
				return a.step(random)
			})
		}
	}
	return b, nil
}

// repeat runs step until the first error. It begins at the workers' pace, and slows down because steps
// cost real time: quickly until its pauses are up to usual, and then a little with each step.
func (b *background) repeat(name string, usual time.Duration, step func(*rand.Rand) error) {
	random := fork(b.random)
	b.running.Go(func() {
		for pause := b.load.pause * (usual / time.Second); ; pause = max(min(2*pause, usual), pause+pause/20) {
			select {
			case <-b.stopped:
				return
			case <-time.After(upTo(random, pause)):
			}
			if err := step(random); err != nil {
				b.history.violate(fmt.Errorf("%s: %w", name, err))
				return
			}
		}
	})
}

// stop leaves the resident's mount to the cluster.
func (b *background) stop() error {
	close(b.stopped)
	b.running.Wait()
	b.mounts = append(b.mounts, b.resident.mount)
	return errors.Join(b.features.finish(context.Background()), b.features.close())
}

func (c *cluster) hasFeatures() bool { return c.background != nil && c.background.features != nil }

// masterUsers is at least the number of goroutines that call holdTrueMaster.
const masterUsers = 8

// holdTrueMaster keeps a single master from being swapped for a stale copy, which would forget the
// operator's changes.
func (c *cluster) holdTrueMaster() (release func()) {
	c.masterHolds <- struct{}{}
	return func() { <-c.masterHolds }
}

// excludeMasterUsers waits until nobody holds the true master, and lets nobody until release.
func (c *cluster) excludeMasterUsers() (release func()) {
	for range masterUsers {
		c.masterHolds <- struct{}{}
	}
	return func() {
		for range masterUsers {
			<-c.masterHolds
		}
	}
}
