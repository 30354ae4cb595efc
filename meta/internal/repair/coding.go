package repair

import (
	"context"

	"github.com/distrifs/distrifs/meta/internal/coding"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
)

// Package coding plans the work on coded chunks and their conversions. It is found by the same scan
// as other work, and shares the queue, the streams and the rate. A job belongs to the coded chunk,
// so scans pass over shards.

// examineCoding is examine for a chunk that has shards or should get them. If it returns no item for
// a chunk that has a chain, examine goes on.
func (sc *scan) examineCoding(st *state.State, c state.Chunk) (it item, ok bool) {
	if sc.anyLeaving && c.Coding != nil {
		for i := range c.Coding.Shards {
			sc.countLeaving(c.Shard(i))
		}
	}
	if !c.Committed || sc.queue.isActive(c.ID) {
		return it, false
	}
	need := sc.coding.Examine(st, c)
	if need.Task == coding.Encode && !sc.wantsShards(st, c) {
		return it, false
	}
	it = item{chunk: c.ID, task: need.Task, good: max(0, need.Margin+1), bytes: sc.Length(st, c)}
	if c.Coded() && need.Task != coding.Decode {
		it.bytes = coding.ShardBytes(c)
	}
	if need.Beside != nil {
		sc.noteStarved(c, need.Beside, coding.ShardBytes(c))
	}
	if len(sc.atReserve) > 0 && sc.coding.NeedsReserve(c, need.Task, sc.Length(st, c)) {
		return it, sc.admit(&it, need.Task == coding.Rebuild && need.Margin <= 0)
	}
	return it, need.Task != coding.None
}

func (s *Scheduler) codingJob(c state.Chunk, it item) job {
	j := s.cfg.Coding.Plan(c, coding.Request{
		Task: it.task, Bytes: it.bytes, Rate: s.copyRate(false), Busy: s.queue.isBusy, From: it.from, To: it.to,
		UsesReserve: it.usesReserve,
	})
	if j.Run == nil {
		return job{blocked: j.Blocked}
	}
	return job{nodes: j.Nodes, targets: j.Targets, bytes: j.Bytes, unlocked: true, run: func(ctx context.Context) (copies int) {
		if j.Run(ctx) {
			return 1
		}
		return 0
	}}
}

// judgeCoded is Judge for a coded chunk.
func (s *Scheduler) judgeCoded(t *registry.Topology, c state.Chunk) Verdict {
	if !s.cfg.Nodes.Complete(c) {
		h := s.cfg.Chains.Shards(c)
		present, possible := 0, 0
		for i := range h.Members {
			reporting, expected := s.cfg.Nodes.Unreported(c.Shard(i))
			switch {
			case h.Good(i) || h.Members[i].Presumed && h.Members[i].Unreachable == 0:
				present++
			case h.WillServe(i) || reporting+expected > 0:
				possible++
			}
		}
		switch {
		case present+possible < int(c.Coding.Data):
			return Missing
		case present < len(h.Members):
			return Degraded
		}
	}
	switch holders := c.Coding.Nodes(); {
	case !c.HasPolicyShards():
		return Converting
	case !t.Labeled(holders, coding.Rule(c)):
		return Unlabeled
	case t.Misplaced(holders, coding.Rule(c)):
		return Misplaced
	}
	return Meets
}

// CodedCensus counts coded chunks. The degraded ones are among Census.UnderReplicated, and the lost
// ones among Census.Missing.
type CodedCensus struct{ Chunks, Degraded, Lost uint64 }

// Converted returns how many chunks have been encoded and decoded in this term.
func (s *Scheduler) Converted() (encoded, decoded uint64) { return s.cfg.Coding.Converted() }

// shardToBalance returns the move of a coded chunk's shard that would help a rebalancing. Its size
// is 0 if there is none.
func shardToBalance(t *registry.Topology, c state.Chunk, b imbalance) item {
	to := b.targets(t, c.Coding.Nodes(), coding.Rule(c))
	if len(to) == 0 {
		return item{}
	}
	return item{chunk: c.ID, task: coding.Move, bytes: coding.ShardBytes(c), from: b.from, to: to}
}
