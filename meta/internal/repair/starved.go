package repair

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// askAgainAfter follows a refusal, which may have taken a walk through the whole trash.
const askAgainAfter = time.Minute

// starved is the repair that only waits for space. The trash gives way to it, but not to moves or
// conversions, because those chunks have lost nothing.
type starved struct {
	since  time.Time // when the shortage began; zero: there is none
	waits  bool      // false while the space is enough for the next copies
	bytes  uint64    // 0 unless the trash may give way now
	usable map[proto.NodeID]uint64
}

// update takes in the findings of a scan. It needs survey.mu.
func (s *starved) update(sc *scan) {
	v, now := &sc.survey, sc.cfg.Now()
	bytes := v.total(starvedBytes, 0)
	if bytes == 0 {
		// Room for one copy is room for any chunk, so the shortage ends only with the repair.
		*s = starved{since: s.since}
		if work := v.backlog(); work.chunks == work.moves && v.total(postponedRepairs, 0) == 0 {
			s.since = time.Time{}
		}
		return
	}
	*s = starved{since: cmp.Or(s.since, now), waits: true}
	nodes := sc.topology.Nodes()
	if now.Sub(s.since) < health.GoneAfter || !sc.starved || v.behind() || slices.ContainsFunc(sc.cfg.Nodes.Members(state.Chunk{Chain: nodes}), health.MayReturn) {
		return
	}
	s.bytes, s.usable = bytes, map[proto.NodeID]uint64{}
	for _, node := range nodes {
		if usable := v.total(starvedBytesFor, uint32(node)); usable > 0 {
			s.usable[node] = usable
		}
	}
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
	sc.starved = true
	sc.findings.add(starvedBytes, 0, max(bytes, 1))
	for _, node := range cramped {
		sc.findings.add(starvedBytesFor, uint32(node), max(bytes, 1))
	}
}

// makeRoom has the trash give way to what the last scan found starved. Only a scan that has begun
// after all deleted data was freed may cause that, so the first one only waits for those deletions.
func (s *Scheduler) makeRoom(ctx context.Context, jobs *sync.WaitGroup, mayStart bool) {
	need := s.starved
	if !need.waits {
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
			again = s.cfg.Trash.YieldToRepair(ctx, need.bytes, need.usable)
		}
		if !again {
			select {
			case <-time.After(askAgainAfter):
			case <-ctx.Done():
			}
		}
		drained := s.cfg.Trash.Drain(ctx)
		s.drained.Store(drained)
		if s.makingRoom.Store(false); again && drained {
			syncx.Notify(s.cfg.Wake)
		}
	})
}
