package reach

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// fakeNodes has chunkservers numbered from 1, and remembers each one that was ever condemned.
type fakeNodes struct {
	mu        sync.Mutex
	peers     []registry.Peer
	silent    proto.NodeID
	condemned []proto.NodeID
}

func (f *fakeNodes) Peers() []registry.Peer {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range f.peers {
		if f.peers[i].Node != f.silent {
			f.peers[i].Heard = time.Now()
		}
	}
	return slices.Clone(f.peers)
}

func (f *fakeNodes) SetUnreachable(id proto.NodeID, unreachable bool) (changed bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	changed, f.peers[id-1].Unreachable = f.peers[id-1].Unreachable != unreachable, unreachable
	if changed && unreachable {
		f.condemned = append(f.condemned, id)
	}
	return changed
}

const never = time.Hour

// start runs a Prober until the test ends. took says how long a probe takes.
func start(t *testing.T, hosts []int, silent proto.NodeID, took func(from, to proto.NodeID) time.Duration) *fakeNodes {
	nodes := &fakeNodes{silent: silent}
	for i, host := range hosts {
		nodes.peers = append(nodes.peers, registry.Peer{Node: proto.NodeID(i + 1), Host: host, CanProbe: true})
	}
	p := New(Config{
		Nodes: nodes, Log: slog.New(slog.DiscardHandler), Now: time.Now,
		Probe: func(_ context.Context, from, to proto.NodeID, limit time.Duration) (bool, error) {
			d := took(from, to)
			time.Sleep(min(d, limit))
			return d < limit, nil
		},
	})
	var running sync.WaitGroup
	running.Go(func() { p.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return nodes
}

func lostIf(lost func(from, to proto.NodeID) bool) func(from, to proto.NodeID) time.Duration {
	return func(from, to proto.NodeID) time.Duration {
		if lost(from, to) {
			return never
		}
		return time.Millisecond
	}
}

func TestWhoIsCondemned(t *testing.T) {
	type id = proto.NodeID
	four, either := []int{1, 2, 3, 4}, lostIf(func(from, to id) bool { return from == 2 || to == 2 })
	for name, test := range map[string]struct {
		hosts  []int
		silent id
		took   func(from, to id) time.Duration
		want   []id
	}{
		"a wrong MTU":               {four, 0, either, []id{2}},
		"a wrong MTU among three":   {[]int{1, 2, 3}, 0, either, []id{2}},
		"a wrong MTU among two":     {[]int{1, 2}, 0, either, nil},
		"a blocked port":            {[]int{1, 1, 1}, 0, lostIf(func(_, to id) bool { return to == 2 }), []id{2}},
		"a host with two":           {[]int{1, 2, 3, 3}, 0, lostIf(func(from, to id) bool { return from > 2 != (to > 2) }), []id{3, 4}},
		"a faulty witness":          {four, 0, lostIf(func(from, _ id) bool { return from == 2 }), nil},
		"one broken link":           {four, 0, lostIf(func(from, to id) bool { return from+to == 3 }), nil},
		"a stopped process":         {four, 2, either, nil},
		"all links broken":          {four, 0, lostIf(func(_, _ id) bool { return true }), nil},
		"all links nearly too slow": {four, 0, func(_, _ id) time.Duration { return controlLimit + rand.N(3*probeLimit) }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := start(t, test.hosts, test.silent, test.took)
				time.Sleep(10 * time.Minute)
				nodes.mu.Lock()
				defer nodes.mu.Unlock()
				if slices.Sort(nodes.condemned); !slices.Equal(nodes.condemned, test.want) {
					t.Errorf("condemned %v, want %v", nodes.condemned, test.want)
				}
			})
		})
	}
}

func TestProbationGrowsWithRelapses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var broken atomic.Bool
		nodes := start(t, []int{1, 2, 3}, 0, lostIf(func(_, to proto.NodeID) bool { return to == 1 && broken.Load() }))
		become := func(unreachable bool) time.Duration {
			broken.Store(unreachable)
			began := time.Now()
			for nodes.Peers()[0].Unreachable != unreachable && time.Since(began) < never {
				time.Sleep(100 * time.Millisecond)
			}
			return time.Since(began)
		}
		for probation := minProbation; probation < maxProbation; probation *= 2 {
			if took := become(true); took > 35*time.Second {
				t.Errorf("condemned after %v", took)
			}
			if took := become(false); took < probation || took > probation+10*time.Second {
				t.Errorf("trusted after %v, with a probation of %v", took, probation)
			}
		}
	})
}
