package freshness

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/proto"
)

const (
	knockEvery = time.Second // also the limit for a connection
	maxKnocks  = 16          // in one round
)

// CheckDeserted returns Unavailable while no chunkserver has come to this master although one runs.
// They may work for a master that has replaced this one, and have no reason to call here and say so.
// Changes would then be lost, and waiting costs little, because no file can be read either.
func (g *Guard) CheckDeserted() error {
	if address := g.running.Load(); address != nil && g.deserted() {
		return proto.E(proto.Unavailable, "", "", fmt.Sprintf("no chunkserver has registered with this master, although the one at %s runs; "+
			"if the cluster has been restored, use the restored master; otherwise check the chunkservers' --master and their logs", *address))
	}
	return nil
}

func (g *Guard) deserted() bool { return !g.visited.Load() && !g.confirmed.Load() }

// watchDeserters finds out whether chunkservers run, for as long as none comes. It begins before the
// wait for them ends.
func (g *Guard) watchDeserters(ctx context.Context, addresses []string) {
	for next := time.After(g.cfg.Wait / 2); ; {
		select {
		case <-next:
		case <-ctx.Done():
			return
		}
		if !g.deserted() {
			return
		}
		next = time.After(knockEvery)
		rand.Shuffle(len(addresses), func(i, j int) { addresses[i], addresses[j] = addresses[j], addresses[i] })
		if known := g.running.Load(); known != nil {
			addresses[slices.Index(addresses, *known)], addresses[0] = addresses[0], *known
		}
		g.knock(ctx, addresses[:min(len(addresses), maxKnocks)])
	}
}

// knock notes at once an address that accepts a connection, or in the end that none does.
func (g *Guard) knock(ctx context.Context, addresses []string) {
	ctx, cancel := context.WithTimeout(ctx, knockEvery)
	defer cancel()
	var knocks sync.WaitGroup
	var first sync.Once
	for _, address := range addresses {
		knocks.Go(func() {
			if conn, err := g.cfg.Dial(ctx, address); err == nil {
				conn.Close()
				first.Do(func() { g.running.Store(&address) })
			}
		})
	}
	knocks.Wait()
	first.Do(func() { g.running.Store(nil) })
}
