package policy

import (
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// batchCost bounds the entries and chunks that a walk visits under one lock.
const batchCost = state.MaxRestamp

// walk visits a tree in batches, between which the tree may change. It goes deep first, so it
// remembers at most one batch of directories for each level.
type walk struct {
	cred    state.Cred
	pending []cursor
	denied  uint64 // directories that cred may not list
}

type cursor struct {
	dir    proto.InodeID
	cookie uint64
}

func (w *walk) done() bool { return len(w.pending) == 0 }

// enter adds a directory to those that are still to be listed.
func (w *walk) enter(dir proto.InodeID) { w.pending = append(w.pending, cursor{dir: dir}) }

// step passes the next files and directories to visit, which returns what the entry costs beyond
// itself. It enters no directory.
func (w *walk) step(st *state.State, visit func(ino proto.InodeID, isDir bool) (cost int)) {
	for left := batchCost; left > 0 && !w.done(); left-- {
		at := &w.pending[len(w.pending)-1]
		switch st.Access(at.dir, w.cred, posix.Read|posix.Exec) {
		case proto.OK:
			st.ReadDir(at.dir, at.cookie, func(e state.DirEntry) bool {
				at.cookie = e.Cookie
				if left--; e.Type == posix.TypeDir || e.Type == posix.TypeRegular {
					left -= visit(e.Inode, e.Type == posix.TypeDir)
				}
				return left > 0
			})
		case proto.Access:
			w.denied++
		}
		if left > 0 {
			w.pending = w.pending[:len(w.pending)-1]
		}
	}
}
