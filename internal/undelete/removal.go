package undelete

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"
)

// maxPause separates two removals. It outlasts a failover and the recall of a dead client's lease.
const maxPause = int64(time.Minute)

// selection is the part of the history that a restore undoes.
type selection struct {
	selected    map[Entry]bool
	first, last int64          // the removals of those that can come back
	misses      func(Gap) bool // reports whether a gap stands for some of it
}

func (t *Trash) selectFrom(all []Entry, root Entry, journals map[Entry]bool) selection {
	s := selection{selected: map[Entry]bool{}, first: math.MaxInt64, last: math.MinInt64}
	if t.at.IsZero() {
		s.misses = t.lastRemoval(all, root, journals, s.selected)
	} else {
		s.misses = func(g Gap) bool { return t.spans(g.FirstBtimeNs, g.LastRemovedNs) }
		for _, e := range all {
			s.selected[e] = t.existed(e)
		}
	}
	for e, selected := range s.selected {
		if selected && !t.blocked(e) && !journals[e] {
			s.first, s.last = min(s.first, e.RemovedNs), max(s.last, e.RemovedNs)
		}
	}
	return s
}

// lastRemoval selects the last series of removals without a long pause, less the temporary files.
// The series includes root, or if that is nil the last entry that can come back.
func (t *Trash) lastRemoval(all []Entry, root Entry, journals, selected map[Entry]bool) (misses func(Gap) bool) {
	removed := slices.DeleteFunc(slices.Clone(all), func(e Entry) bool { return e.Replaced })
	slices.SortFunc(removed, func(a, b Entry) int { return cmp.Compare(a.Sequence, b.Sequence) })
	if root != nil {
		removed = append(removed, root)
	}
	counts := func(e Entry) bool { return e == root || !t.blocked(e) && !journals[e] && !isGitLock(e) }
	start := int64(math.MaxInt64)
	for _, e := range slices.Backward(removed) {
		if !counts(e) {
			continue
		}
		if start != math.MaxInt64 && start-e.RemovedNs > maxPause {
			break
		}
		start = min(start, e.RemovedNs)
	}
	if start == math.MaxInt64 { // nothing can come back, so any loss or journal explains that
		maps.Copy(selected, journals)
		return func(g Gap) bool { return g.Names > 0 }
	}
	// A removal creates nothing, so a short-lived file that went before the last creation was
	// temporary. But a database or git may go on working while a tree is removed.
	var created, createdByAny int64
	lockedByGit := map[string]int64{}
	for _, e := range removed {
		if counts(e) && e.RemovedNs >= start {
			created = max(created, e.BtimeNs)
		}
		if isGitLock(e) {
			lockedByGit[gitDirectory(e)] = max(lockedByGit[gitDirectory(e)], e.BtimeNs)
		}
		if !t.blocked(e) {
			createdByAny = max(createdByAny, e.BtimeNs)
		}
	}
	within := func(born, gone, created int64) bool {
		return gone >= start-maxPause && (gone >= created || gone-born > maxPause)
	}
	for _, e := range removed {
		selected[e] = within(e.BtimeNs, e.RemovedNs, max(created, lockedByGit[gitDirectory(e)]))
	}
	return func(g Gap) bool { return g.Names > 0 && within(g.BtimeNs, g.RemovedNs, createdByAny) }
}
