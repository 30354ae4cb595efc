package repair

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// starved is the repair that only waits for space. The trash gives way to it, but not to moves or
// conversions, because those chunks have lost nothing.
type starved struct {
	bytes uint64
	nodes map[proto.NodeID]bool // that could take it if they had space
}

// noteStarved records a chunk that lacks a copy of so many bytes, which no chunkserver can take.
func (sc *scan) noteStarved(c state.Chunk, holders []proto.NodeID, bytes uint64) {
	if !sc.mayCopy {
		return
	}
	cramped := sc.cfg.Nodes.Cramped(ruleBeside(c, holders), c.ID, holders, bytes)
	if len(cramped) == 0 {
		return
	}
	sc.findings.add(starvedChunks, 0, 1)
	s := &sc.starved
	if s.bytes += max(bytes, 1); s.nodes == nil {
		s.nodes = map[proto.NodeID]bool{}
	}
	for _, node := range cramped {
		s.nodes[node] = true
	}
}

// makeRoom has the trash give way to what the last scan found starved. Only a scan that has begun
// after all deleted data was freed may cause that, so the first one only waits for those deletions.
func (s *Scheduler) makeRoom(ctx context.Context, jobs *sync.WaitGroup, mayStart bool) {
	need := s.starved
	if !s.anyStarved {
		s.drained.Store(false)
		return
	}
	if need.bytes == 0 || !mayStart || s.cfg.Trash == nil || s.cfg.Trash.TrashBytes() == 0 {
		return
	}
	s.makingRoom.Store(true)
	jobs.Go(func() {
		again := true
		if s.drained.Load() {
			again = s.cfg.Trash.YieldToRepair(ctx, slices.Sorted(maps.Keys(need.nodes)), need.bytes)
		}
		drained := s.cfg.Trash.Drain(ctx)
		s.drained.Store(drained)
		if s.makingRoom.Store(false); again && drained {
			syncx.Notify(s.cfg.Wake)
		}
	})
}
