package undelete

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// maxPause separates two removals. It outlasts a failover and the recall of a dead client's lease.
	maxPause = int64(time.Minute)
	// brief separates the pace of programs from that of people.
	brief = int64(time.Second)
	// maxLeftovers is how many temporary files a program is taken to remove as it ends.
	maxLeftovers = 8
)

// Entry is a removed name.
type Entry = *pb.TrashEntry

// Name returns the last part of an entry's path.
func Name(e Entry) []byte { return e.Path[bytes.LastIndexByte(e.Path, '/')+1:] }

// IsDir reports whether an entry is a directory's.
func IsDir(e Entry) bool { return e.Mode&posix.TypeMask == posix.TypeDir }

// Trash is a listing of a path, and the time to go back to.
type Trash struct {
	entries  []Entry            // oldest first
	children map[uint64][]Entry // by removed directory, oldest first
	at       time.Time          // zero: before the last removal
}

// New takes the entries of a path, oldest first.
func New(entries []Entry, at time.Time) *Trash {
	t := &Trash{entries: entries, children: map[uint64][]Entry{}, at: at}
	for _, e := range entries {
		if e.ParentRemoved {
			t.children[e.Parent] = append(t.children[e.Parent], e)
		}
	}
	return t
}

// existed reports whether an entry's name existed at t.at. A time without a fraction stands for its
// whole second, as in a listing.
func (t *Trash) existed(e Entry) bool {
	until := t.at
	if until.Nanosecond() == 0 {
		until = until.Add(time.Second)
	}
	return !time.Unix(0, e.RemovedNs).Before(t.at) && !time.Unix(0, e.BtimeNs).After(until)
}

// Root returns the entry of the path itself, or nil.
func (t *Trash) Root() (root Entry) {
	for _, e := range t.entries {
		switch {
		case e.Depth != 0:
		case t.at.IsZero():
			root = e
		case t.existed(e):
			return e
		}
	}
	return root
}

// Above returns the removed directories that an entry was in, outermost first.
func (t *Trash) Above(e Entry) (dirs []Entry) {
	for e.ParentRemoved {
		i := slices.IndexFunc(t.entries, func(d Entry) bool { return d.Inode == e.Parent && d.Depth == e.Depth-1 })
		if i < 0 {
			break
		}
		e = t.entries[i]
		dirs = append(dirs, e)
	}
	slices.Reverse(dirs)
	return dirs
}

// Plan is the work of a restore below its path.
type Plan struct {
	// Levels holds the entries to restore. The directory of each exists, or is in the previous level.
	Levels [][]Entry
	// Passed counts the other entries there.
	Passed int
}

// Contents plans the restore of what was in root.
func (t *Trash) Contents(root Entry) Plan { return t.plan(t.children[root.Inode], root) }

// Missing plans the restore of what has been removed from the directories that exist below the path.
func (t *Trash) Missing() Plan {
	return t.plan(slices.DeleteFunc(slices.Clone(t.entries), func(e Entry) bool { return e.Depth <= 0 || e.ParentRemoved }), nil)
}

func (t *Trash) plan(top []Entry, root Entry) Plan {
	all := slices.Clone(top)
	for i := 0; i < len(all); i++ {
		all = append(all, t.below(all[i])...)
	}
	wanted := t.existed
	if t.at.IsZero() {
		wanted = t.lastRemoval(all, root)
	}
	p := Plan{Passed: len(all)}
	for level := t.choose(top, wanted); len(level) > 0; {
		p.Levels, p.Passed = append(p.Levels, level), p.Passed-len(level)
		var next []Entry
		for _, e := range level {
			next = append(next, t.below(e)...)
		}
		level = t.choose(next, wanted)
	}
	return p
}

// below returns the entries of a directory. Comparing depths rules out cycles, which the pages of a
// listing could form if directories were restored and moved meanwhile.
func (t *Trash) below(dir Entry) []Entry {
	return slices.DeleteFunc(slices.Clone(t.children[dir.Inode]), func(e Entry) bool { return e.Depth != dir.Depth+1 })
}

// blocked reports whether an entry's name exists again. The entries of a directory can still go into
// its successor.
func (t *Trash) blocked(e Entry) bool { return e.Taken && len(t.children[e.Inode]) == 0 }

// choose picks one entry for each name: the first after the time, or else the last.
func (t *Trash) choose(entries []Entry, wanted func(Entry) bool) (chosen []Entry) {
	type key struct {
		parent uint64
		name   string
	}
	index := map[key]int{}
	for _, e := range entries {
		if t.blocked(e) || !wanted(e) {
			continue
		}
		k := key{e.Parent, string(Name(e))}
		if i, seen := index[k]; !seen {
			index[k], chosen = len(chosen), append(chosen, e)
		} else if t.at.IsZero() {
			chosen[i] = e
		}
	}
	return chosen
}

// lastRemoval returns a test for the entries of the last removal, which ended with root if that is
// not nil. It is the last run of entries without a long pause, less the temporary files.
func (t *Trash) lastRemoval(all []Entry, root Entry) func(Entry) bool {
	run := slices.DeleteFunc(slices.Clone(all), func(e Entry) bool { return e.Replaced || t.blocked(e) })
	slices.SortFunc(run, func(a, b Entry) int { return cmp.Compare(a.Sequence, b.Sequence) })
	if root != nil {
		run = append(run, root)
	}
	first := max(len(run)-1, 0)
	for first > 0 && run[first].RemovedNs-run[first-1].RemovedNs <= maxPause {
		first--
	}
	run = run[first:]
	sweep := sweepStart(run)
	wanted := make(map[Entry]bool, len(run))
	for i, e := range run {
		wanted[e] = i >= sweep || e.RemovedNs-e.BtimeNs > maxPause
	}
	return func(e Entry) bool { return wanted[e] }
}

// sweepStart returns where a run stops being the work of programs that also create files. That is
// after the last creation, and after a few files that lived for less than the pause that follows
// them, such as the journal of a database's last transaction. A short pause may be a stall of rm, so
// it counts only after a name that has been removed before.
func sweepStart(run []Entry) (start int) {
	var youngest int64
	for _, e := range run {
		youngest = max(youngest, e.BtimeNs)
	}
	for start < len(run)-1 && run[start].RemovedNs < youngest {
		start++
	}
	oldest, earlier := youngest, run[:start]
	for i, end := start, min(start+maxLeftovers, len(run)-1); i < end && !IsDir(run[i]); i++ {
		e := run[i]
		oldest = min(oldest, e.BtimeNs)
		lived, pause := e.RemovedNs-oldest, run[i+1].RemovedNs-e.RemovedNs
		recurs := slices.ContainsFunc(earlier, func(old Entry) bool { return bytes.Equal(old.Path, e.Path) })
		if lived < min(pause, brief) && (pause >= brief || recurs && i == start) {
			start = i + 1
		}
	}
	return start
}
