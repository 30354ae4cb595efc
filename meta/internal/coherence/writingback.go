package coherence

import (
	"context"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/leases"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// After a restart or crash of a mount's worker, the kernel still has the pages that programs changed
// through mappings, but no lease protects them. Until the successor has written them back, other
// sessions can neither lock its files nor begin to change them.

// writeBack is a session whose Hello said writing_back.
type writeBack struct {
	files map[proto.InodeID]bool
	over  <-chan struct{} // writers wait for this, and no longer than for a recall
	end   func()
}

// NoteWriteBack follows each Hello, and starts or ends what its flag writing_back asks for.
func (l *Leases) NoteWriteBack(s *session.Session, hello *pb.Hello) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.endWriteBack(s.ID); !hello.WritingBack || s.Ended() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), RecallTimeout)
	w := writeBack{files: map[proto.InodeID]bool{}, over: ctx.Done(), end: cancel}
	for _, lock := range hello.Locks {
		w.files[proto.InodeID(lock.GetInode())] = true
	}
	for _, open := range hello.Open {
		if open.GetUse() == pb.OpenUse_USE_WRITE {
			w.files[proto.InodeID(open.Inode)] = true
		}
	}
	l.writingBack[s.ID] = w
}

// endWriteBack needs mu.
func (l *Leases) endWriteBack(id proto.SessionID) {
	if w, ok := l.writingBack[id]; ok {
		delete(l.writingBack, id)
		w.end()
	}
}

// lockAwaitsWriteBack reports whether a session must wait before it locks a file.
func (l *Leases) lockAwaitsWriteBack(asker proto.SessionID, ino proto.InodeID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, w := range l.writingBack {
		if id != asker && w.files[ino] {
			return true
		}
	}
	return false
}

// awaitedWriteBack returns what a session must wait for before it changes a file, or nil. It needs mu.
//
// A write-back may itself wait for a session that holds the file for writing or is writing back too,
// so those go ahead.
func (l *Leases) awaitedWriteBack(asker proto.SessionID, ino proto.InodeID) <-chan struct{} {
	if _, too := l.writingBack[asker]; too {
		return nil
	}
	for _, w := range l.writingBack {
		if w.files[ino] && !syncx.IsClosed(w.over) && l.table.Holds(asker, ino) != leases.Exclusive && !l.table.HoldsRanges(asker, ino) {
			return w.over
		}
	}
	return nil
}
