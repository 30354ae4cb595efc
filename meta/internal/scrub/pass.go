package scrub

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/background"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A pass goes through the chunks in slot order. In the background it takes a step each minute, of a
// size that ends it within the period, and the next pass begins after a rest.
const (
	period    = 14 * 24 * time.Hour
	rest      = period / 16
	stepEvery = time.Minute
	logEvery  = 10 // steps

	minDueStep  = 16      // chunks in a step of the first pass after an upgrade
	hurriedStep = 1 << 10 // chunks in a step of a pass that an operator waits for
	maxClones   = 1 << 16
	maxWorkers  = 64 // comparisons at a time; there is one for every nodesEach chunkservers
	nodesEach   = 2
	attempts    = 3 // on one chunk in a pass
)

// Run compares chunks in the background until ctx ends.
func (s *Service) Run(ctx context.Context) {
	syncx.Every(ctx, stepEvery, nil, func() {
		select {
		case s.passing <- struct{}{}:
			defer func() { <-s.passing }()
		default:
			return
		}
		if s.cfg.InSafeMode() {
			return
		}
		s.tidy(ctx)
		var chunks uint64
		s.cfg.Store.Read(func(st *state.State) { chunks = st.Stats().Chunks })
		pass, size := &s.progress, int(chunks/uint64(period/stepEvery))+1
		if pass.Due {
			size = max(size, minDueStep)
		}
		if pass.Next == 0 && s.cfg.Now().Sub(time.Unix(pass.Finished.Sec, 0)) < rest {
			return
		}
		s.step(ctx, pass, size, &pb.ComparisonSummary{})
		if err := s.saveProgress(); err != nil && ctx.Err() == nil {
			s.cfg.Log.Info("cannot log the progress of the comparison; part of it may be repeated", "error", err)
		}
	})
}

// CompareAll makes a whole pass without pauses.
func (s *Service) CompareAll(ctx context.Context) (*pb.ComparisonSummary, error) {
	select {
	case s.passing <- struct{}{}:
		defer func() { <-s.passing }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	pass := state.SetComparison{Due: s.progress.Due}
	summary := &pb.ComparisonSummary{}
	for s.step(ctx, &pass, hurriedStep, summary); pass.Next != 0 && ctx.Err() == nil; {
		s.step(ctx, &pass, hurriedStep, summary)
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if summary.Skipped > 0 {
		return summary, nil
	}
	s.progress = pass
	return summary, s.saveProgress()
}

// saveProgress logs the end of each pass, and some steps between.
func (s *Service) saveProgress() error {
	s.unlogged++
	if s.progress.Next != 0 && s.unlogged < logEvery {
		return nil
	}
	progress := s.progress
	s.unlogged = 0
	return s.propose(&progress)
}

// step compares up to size chunks of a pass, and the clones that have been made since the last step.
func (s *Service) step(ctx context.Context, pass *state.SetComparison, size int, summary *pb.ComparisonSummary) {
	ids, next := s.chunksFrom(pass.Next, size)
	skipped := summary.Skipped
	s.checkAll(ctx, ids, summary)
	s.mu.Lock()
	clones, overflow := s.clones, s.overflow
	s.clones, s.overflow = nil, false
	s.mu.Unlock()
	s.checkAll(ctx, clones, summary)
	if ctx.Err() != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.overflow = s.overflow || overflow || len(clones) > 0
		return
	}
	pass.Next, pass.Incomplete = next, pass.Incomplete || overflow || summary.Skipped > skipped
	if next == 0 {
		// A divergence that is not in the log would be forgotten in the next term.
		complete := !pass.Incomplete && s.tidy(ctx)
		*pass = state.SetComparison{Due: pass.Due && !complete, Finished: store.Time(s.cfg.Now())}
	}
}

// chunksFrom lists up to size chunks from a slot on, and returns the slot after them, or 0.
func (s *Service) chunksFrom(slot uint32, size int) (ids []proto.ChunkID, next uint32) {
	for ; size > 0; slot = next {
		batch := min(size, store.ScanBatch)
		size, next = size-batch, 0
		s.cfg.Store.Read(func(st *state.State) {
			st.EachChunk(slot, func(c state.Chunk) bool {
				if batch == 0 {
					next = c.ID.Slot()
					return false
				}
				if hasReplicas(c) {
					ids = append(ids, c.ID)
				}
				if !c.IsShard() {
					batch--
				}
				return true
			})
		})
		if next == 0 {
			break
		}
	}
	return ids, next
}

func (s *Service) checkAll(ctx context.Context, ids []proto.ChunkID, summary *pb.ComparisonSummary) {
	var nodes int
	s.cfg.Store.Read(func(st *state.State) { nodes = len(st.Nodes()) })
	var mu sync.Mutex
	syncx.Each(ids, min(nodes/nodesEach+1, maxWorkers), func(_ int, id proto.ChunkID) {
		err := s.checkWhole(ctx, id)
		mu.Lock()
		defer mu.Unlock()
		if err == nil {
			summary.Compared++
		} else if summary.Skipped++; summary.Reason == "" {
			summary.Reason = err.Error()
		}
	})
}

// checkWhole compares all replicas of a chunk, if it still has any. After a failure it waits for
// whoever is changing the chain.
func (s *Service) checkWhole(ctx context.Context, id proto.ChunkID) (err error) {
	for range attempts {
		c, live := s.cfg.Store.Chunk(id)
		if !live || !hasReplicas(c) || ctx.Err() != nil {
			return ctx.Err()
		}
		var whole bool
		if whole, err = s.check(background.With(ctx), c, false); err == nil && whole {
			return nil
		}
		unlock, lockErr := s.cfg.Locks.Lock(ctx, id)
		if lockErr != nil {
			return lockErr
		}
		now, _ := s.cfg.Store.Chunk(id)
		unchanged := now.Version == c.Version && len(s.members(now)) < len(now.Chain)
		unlock()
		if err == nil {
			err = proto.E(proto.TooFewReplicas, "compare", "chunk "+id.String(), "a replica is unavailable")
		}
		if unchanged {
			break
		}
	}
	return err
}

// tidy removes the records of freed chunks, and logs the unsaved ones. It reports whether all are
// in the log.
func (s *Service) tidy(ctx context.Context) (saved bool) {
	var logged []state.SetDivergence
	s.cfg.Store.Read(func(st *state.State) { logged = st.Divergences() })
	for _, d := range logged {
		if _, live := s.cfg.Store.Chunk(d.Chunk); !live {
			_ = s.forget(d.Chunk) // the next call tries again
		}
	}
	s.mu.Lock()
	unsaved := maps.Clone(s.unsaved)
	s.mu.Unlock()
	saved = true
	for id := range unsaved {
		saved = s.saveUnsaved(ctx, id) && saved
	}
	return saved
}

// saveUnsaved takes the chunk's lock, so that it cannot bring back a record that was just resolved.
func (s *Service) saveUnsaved(ctx context.Context, id proto.ChunkID) bool {
	unlock, err := s.cfg.Locks.Lock(ctx, id)
	if err != nil {
		return false
	}
	defer unlock()
	s.mu.Lock()
	d, found := s.unsaved[id]
	s.mu.Unlock()
	if _, live := s.cfg.Store.Chunk(id); found && live && s.propose(&d) != nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.unsaved, id)
	return true
}

// Applied notes the clones of chunks that may differ, because they may take slots that the pass has
// left behind. It runs inside Apply, after a command that succeeded.
func (s *Service) Applied(st *state.State, c state.Command) {
	clone := state.EffectsOf(c).TakesClone
	if clone == 0 || verified(st) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.clones) < maxClones {
		s.clones = append(s.clones, clone)
	} else {
		s.overflow = true
	}
}
