package undelete

import (
	"bytes"
	"slices"
	"time"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto/pb"
)

// Entry is a removed name.
type Entry = *pb.TrashEntry

// Gap stands for removed names that cannot be restored.
type Gap = *pb.TrashGap

// Name returns the last part of an entry's path.
func Name(e Entry) []byte { return e.Path[bytes.LastIndexByte(e.Path, '/')+1:] }

// IsDir reports whether an entry is a directory's.
func IsDir(e Entry) bool { return e.Mode&posix.TypeMask == posix.TypeDir }

// Trash is a listing of a path, and the time to go back to.
type Trash struct {
	path     string
	entries  []Entry // oldest first
	gaps     []Gap
	children map[uint64][]Entry // by removed directory, oldest first
	at       time.Time          // zero: before the last removal
	live     *liveTree
}

// New takes the entries of a path, oldest first, and its gaps. All paths are absolute and clean.
func New(path string, entries []Entry, gaps []Gap, at time.Time, list Lister) *Trash {
	t := &Trash{path: path, entries: entries, gaps: gaps, children: map[uint64][]Entry{}, at: at, live: newLiveTree(list)}
	for _, e := range entries {
		if e.ParentRemoved {
			t.children[e.Parent] = append(t.children[e.Parent], e)
		}
	}
	return t
}

// spans reports whether t.at lies between two times. A time without a fraction stands for its whole
// second, as in a listing.
func (t *Trash) spans(born, removed int64) bool {
	until := t.at
	if until.Nanosecond() == 0 {
		until = until.Add(time.Second)
	}
	return !time.Unix(0, removed).Before(t.at) && !time.Unix(0, born).After(until)
}

func (t *Trash) existed(e Entry) bool { return t.spans(e.BtimeNs, e.RemovedNs) }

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

// below returns the entries of a directory. Comparing depths rules out cycles, which the pages of a
// listing could form if directories were restored and moved meanwhile.
func (t *Trash) below(dir Entry) []Entry {
	return slices.DeleteFunc(slices.Clone(t.children[dir.Inode]), func(e Entry) bool { return e.Depth != dir.Depth+1 })
}

// blocked reports whether an entry's name exists again. The entries of a directory can still go into
// its successor.
func (t *Trash) blocked(e Entry) bool { return e.Taken && len(t.children[e.Inode]) == 0 }
