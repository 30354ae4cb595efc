package repair

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/coding"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// A scan does not queue work that would take the chunkservers' reserve (package registry), but
// counts it as paused. The exception is one more copy of a chunk that can lose nothing more.

// resumedAfter is how long nothing must be paused before the log says so. At the edge of the
// reserve, every deletion lets a few copies pass.
const resumedAfter = 30 * time.Second

// pausedWork counts the chunks that wait for space, by kind of work.
type pausedWork [len(pauseKinds)]uint64

var pauseKinds = [...]string{"conversion", "rebalancing", "relocation", "repair"}

func pauseKindOf(it item) int {
	kind := "repair"
	switch {
	case it.from != 0:
		kind = "rebalancing"
	case it.task > coding.Move || it.short:
		kind = "conversion"
	case it.isMove():
		kind = "relocation"
	}
	return slices.Index(pauseKinds[:], kind)
}

func (p pausedWork) sum() (chunks uint64, kinds []string) {
	for kind, count := range p {
		if chunks += count; count > 0 {
			kinds = append(kinds, pauseKinds[kind])
		}
	}
	return chunks, kinds
}

// admit decides on an item that needs the reserve, and reports whether it may have it.
func (sc *scan) admit(it *item, lastCopy bool) bool {
	if it.usesReserve = lastCopy; !lastCopy {
		sc.findings.add(pausedOfKind, uint32(pauseKindOf(*it)), 1)
	}
	return lastCopy
}

// admitCopies reports whether the work on a chunk with a chain may start. p is its repair, if it is
// not a move.
func (sc *scan) admitCopies(it *item, c state.Chunk, p health.RepairPlan) bool {
	switch {
	case len(sc.atReserve) == 0 || it.materialize:
		return true
	case !it.isMove():
		return !sc.repairNeedsReserve(c, *it, p) || sc.admit(it, len(p.Sources) == 1 && !it.short)
	case it.relocate:
		m := sc.planRelocation(sc.topology, c, it.bytes)
		return m.Add == 0 || sc.planRelocation(sc.topology.KeepingReserve(), c, it.bytes).Add > 0 || sc.admit(it, false)
	}
	m := sc.planLeaving(sc.topology, c, 0)
	return m.Add == 0 || !sc.cfg.Nodes.OnlyReserve(sc.copies(c, *it, m.Keep, m.Refill, m.Add)) || sc.admit(it, len(m.Keep)+len(m.Leaving) == 1)
}

func (s *Scheduler) repairNeedsReserve(c state.Chunk, it item, p health.RepairPlan) bool {
	want := len(p.Refill) + p.Add
	return want > 0 && s.cfg.Nodes.OnlyReserve(s.copies(c, it, p.Keep, p.Refill, want))
}

// IsPaused reports whether the repair of a chunk with a chain waits for space beside the reserve.
func (s *Scheduler) IsPaused(st *state.State, c state.Chunk) bool {
	p := s.Plan(c)
	return len(p.Sources) > 1 && s.repairNeedsReserve(c, item{bytes: s.Length(st, c)}, p)
}

// measureJob asks targets for the length of their older replicas, if that decides whether they
// keep their reserve. The next scan knows.
func (s *Scheduler) measureJob(c state.Chunk, it item, targets []proto.NodeID) (j job, ok bool) {
	unknown := s.cfg.Nodes.Unmeasured(c.ID, it.bytes, targets)
	return job{nodes: unknown, unlocked: true, run: func(ctx context.Context) int {
		query := func(node proto.NodeID) error { return s.cfg.Commands.Query(ctx, node, c.ID) }
		if failed := s.cfg.Commands.Each(unknown, "query", c, query); len(failed) == 0 {
			syncx.Notify(s.cfg.Wake)
		}
		return 0
	}}, len(unknown) > 0 && !it.usesReserve
}

// explainPause returns the reason for the status, and logs when work pauses or resumes.
func (s *Scheduler) explainPause(p pausedWork) (reason string) {
	now := s.cfg.Now()
	chunks, kinds := p.sum()
	if chunks == 0 {
		if !s.lastPaused.IsZero() && now.Sub(s.lastPaused) >= resumedAfter {
			s.lastPaused = time.Time{}
			s.cfg.Log.InfoContext(event.Recurs("repair, moves and conversions continue"),
				"background work no longer waits for space")
		}
		return ""
	}
	const most = 5
	var names []string
	nodes := s.cfg.Nodes.Topology().AtReserve(s.chunkSize)
	for _, node := range nodes[:min(len(nodes), most)] {
		names = append(names, fmt.Sprintf("#%d (%s)", node, s.cfg.Nodes.Address(node)))
	}
	if len(nodes) > most {
		names = append(names, fmt.Sprintf("and %d more", len(nodes)-most))
	}
	if reason = english.WordSeries(kinds, "and") + " would take the last free space from writers"; len(names) > 0 {
		reason += " on " + strings.Join(names, ", ")
	}
	if s.lastPaused.IsZero() {
		event.BackgroundWorkPaused(s.cfg.Log, reason)
	}
	s.lastPaused = now
	return reason
}
