package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// relay is a chain of dependent changes to one directory: each begins after the one before has
// returned, often on another client. Files stay open, and are rarely synced.
type relay struct {
	*cluster
	random  *rand.Rand
	path    string
	dir     proto.InodeID
	clients [2]*mount
	inodes  map[string]proto.InodeID
	open    map[relayHandle]*client.File
	stopped atomic.Bool
	result  chan error

	mu     sync.Mutex
	states []relayState // at the start, and after each step that has begun
	done   int          // steps that have returned
}

type relayHandle struct {
	client *mount
	inode  proto.InodeID
}

// relayState is the contents of the files, by name.
type relayState map[string]content

func (s relayState) equal(other relayState) bool {
	return maps.EqualFunc(s, other, slices.Equal)
}

func (c *cluster) startRelay(random *rand.Rand) (_ *relay, err error) {
	name := c.uniqueName("relay")
	r := &relay{
		cluster: c, random: random, path: "/" + name, inodes: map[string]proto.InodeID{}, open: map[relayHandle]*client.File{},
		result: make(chan error, 1), states: []relayState{{}},
	}
	for i := 0; i < len(r.clients) && err == nil; i++ {
		r.clients[i], err = c.visitor("runner")
	}
	if err == nil {
		err = c.withSpace(func() error {
			attr, err := r.clients[0].client.Mkdir(context.Background(), root, proto.RootInode, name, 0o777)
			r.dir = attr.Inode
			return err
		})
	}
	if err != nil {
		return nil, errors.Join(err, r.close())
	}
	go func() { r.result <- r.run() }()
	return r, nil
}

// run slows down, so that a snapshot that waits for a long fault costs few steps.
func (r *relay) run() error {
	for step, m := 1, r.clients[0]; !r.stopped.Load(); step++ {
		if r.random.IntN(3) == 0 {
			m = oneOf(r.random, r.clients[:]...)
		}
		next := maps.Clone(r.states[step-1])
		what, change := r.plan(m, next, uint8(1+step%maxWrites))
		r.mu.Lock()
		r.states = append(r.states, next)
		r.mu.Unlock()
		if err := r.withSpace(change); err != nil {
			return fmt.Errorf("step %d of %s, %s: %w", step, r.path, what, err)
		}
		r.history.note("%s has made step %d of %s: %s", m.process.host, step, r.path, what)
		r.mu.Lock()
		r.done = step
		r.mu.Unlock()
		time.Sleep(upTo(r.random, time.Duration(step)*oneOf(r.random, 1, 100*time.Microsecond, 10*time.Millisecond)))
	}
	return nil
}

// plan chooses a step and applies it to state.
func (r *relay) plan(m *mount, state relayState, number uint8) (what string, change func() error) {
	ctx, names := context.Background(), someOf(r.random, 2, []string{"a", "b", "c"})
	name, other := names[0], names[1]
	old, exists := state[name]
	switch roll := r.random.IntN(20); {
	case !exists:
		state[name] = nil
		return "create " + name, func() error {
			f, err := m.client.CreateInode(ctx, root, r.dir, name, 0o666, unix.O_RDWR)
			if err == nil {
				r.inodes[name], r.open[relayHandle{m, f.Inode()}] = f.Inode(), f
			}
			return err
		}
	case roll == 0:
		delete(state, name)
		return "unlink " + name, func() error { return m.client.Unlink(ctx, root, r.dir, name) }
	case roll == 1:
		state[other], r.inodes[other] = old, r.inodes[name]
		delete(state, name)
		return "rename " + name + " to " + other, func() error {
			_, err := m.client.Rename(ctx, root, r.dir, name, r.dir, other, 0)
			return err
		}
	case roll == 2:
		size := r.random.Int64N(old.size() + 1)
		state[name] = old.part(0, size)
		return fmt.Sprintf("truncate %s to %d", name, size), r.onFile(m, name, func(f *client.File) error { return f.Truncate(ctx, size) })
	case roll < 5:
		return "sync " + name, r.onFile(m, name, func(f *client.File) error { return f.Sync(ctx) })
	}
	off, w := oneOf(r.random, old.size(), r.random.Int64N(old.size()+100)), run{1 + r.random.Int64N(3000), number}
	state[name] = old.overwrite(off, w)
	return fmt.Sprintf("write %v at %d of %s", content{w}, off, name), r.onFile(m, name, func(f *client.File) error { return writeRun(f, w, off) })
}

func (r *relay) onFile(m *mount, name string, use func(*client.File) error) func() error {
	return func() error {
		h := relayHandle{m, r.inodes[name]}
		if r.open[h] == nil {
			f, err := m.client.OpenInode(context.Background(), root, h.inode, unix.O_RDWR)
			if err != nil {
				return err
			}
			r.open[h] = f
		}
		return use(r.open[h])
	}
}

func (r *relay) returned() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.done
}

func (r *relay) statesFrom(step int) []relayState {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.states[step:])
}

// stop also checks that the snapshots have cost the live files nothing.
func (r *relay) stop() error {
	r.stopped.Store(true)
	err := <-r.result
	for _, f := range r.open {
		err = errors.Join(err, f.Close())
	}
	if err == nil {
		if err = oneOf(r.random, r.clients[:]...).expectOneOf(r.path, r.statesFrom(r.done)); err != nil {
			err = fmt.Errorf("%s in the end: %w", r.path, err)
		}
	}
	return errors.Join(err, r.close())
}

// close syncs first, because faults may last longer than Close waits for a chunk.
func (r *relay) close() (err error) {
	for _, m := range r.clients {
		if m != nil {
			err = errors.Join(err, m.client.Sync(context.Background()), m.close())
		}
	}
	return err
}
