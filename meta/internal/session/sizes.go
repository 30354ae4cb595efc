package session

import (
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// copy_file_range(2) and sendfile(2) stop at the size that the kernel has cached, without a request. So
// a client that has extended a file pushes its size to the file's watchers: the other mounts that have it
// open. They have no lease then, so this is no recall, but an answer is due as for one.
//
// A watcher has one push in flight for each file. Those that come meanwhile are merged into the next, so
// many writers share a message. A writer repeats its request in a new term, so nothing is logged.

// push is a size that writers wait for a session to take. Table.mu guards it.
type push struct {
	size, change uint64
	since        time.Time
	sentOn       *Feed // nil: on none
	next         *push // nil unless this one was sent
	taken        chan struct{}
}

// TakeSizes records that the session answers pushes.
func (s *Session) TakeSizes() { s.takesSizes.Store(true) }

// watchers calls yield for those of a file, other than s. It needs mu.
func (t *Table) watchers(s *Session, ino proto.InodeID) func(yield func(*Session) bool) {
	return func(yield func(*Session) bool) {
		others := t.opens[ino] - s.opensOf(ino)
		for _, other := range t.byID {
			if others == 0 {
				return
			}
			if count := other.opensOf(ino); other != s && count > 0 {
				if others -= count; other.takesSizes.Load() && !yield(other) {
					return
				}
			}
		}
	}
}

// Watched reports whether a file has watchers other than s. It ignores absent sessions.
func (t *Table) Watched(s *Session, ino proto.InodeID) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for range t.watchers(s, ino) {
		return true
	}
	return false
}

// PushSize queues a size for a file's watchers other than s. Each channel is closed when one of them has
// taken it, or its session is finished.
func (t *Table) PushSize(s *Session, ino proto.InodeID, size, change uint64) (taken []<-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	fresh := func() *push { return &push{since: t.Now(), taken: make(chan struct{})} }
	for watcher := range t.watchers(s, ino) {
		if t.pushes[watcher.ID] == nil {
			t.pushes[watcher.ID] = map[proto.InodeID]*push{}
		}
		p := t.pushes[watcher.ID][ino]
		switch {
		case p == nil:
			p = fresh()
			t.pushes[watcher.ID][ino] = p
		case p.next != nil:
			p = p.next
		case p.sentOn != nil:
			p.next = fresh()
			p = p.next
		}
		if change > p.change || change == p.change && size > p.size {
			p.size, p.change = size, change
		}
		if taken = append(taken, p.taken); watcher.feed != nil {
			syncx.Notify(watcher.feed.wake)
		}
	}
	return taken
}

// TakePushes returns the sizes that a stream must send, including those that earlier streams sent
// without an answer.
func (t *Table) TakePushes(s *Session, f *Feed) (sizes []*pb.FileSize) {
	if !s.takesSizes.Load() {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for ino, p := range t.pushes[s.ID] {
		if s.feed == f && p.sentOn != f {
			p.sentOn = f
			sizes = append(sizes, &pb.FileSize{Inode: uint64(ino), Size: p.size, Change: p.change})
		}
	}
	return sizes
}

// SizeTaken processes the answer to a push.
func (t *Table) SizeTaken(s *Session, from *Feed, ino proto.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	pushes := t.pushes[s.ID]
	p := pushes[ino]
	if p == nil || p.sentOn != from {
		return
	}
	if close(p.taken); p.next != nil {
		pushes[ino] = p.next
		syncx.Notify(from.wake)
	} else if delete(pushes, ino); len(pushes) == 0 {
		delete(t.pushes, s.ID)
	}
}

// InheritPushes makes a session answer for the crashed one that it replaces, whose kernel it serves. It
// precedes RestoreOpens, so s has no pushes of its own.
func (t *Table) InheritPushes(s, dead *Session) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if pushes := t.pushes[dead.ID]; pushes != nil && t.pushes[s.ID] == nil && t.live(s) && s.takesSizes.Load() {
		t.pushes[s.ID] = pushes
		delete(t.pushes, dead.ID)
	}
}

// dropPushes ends the waits for a session. It needs mu.
func (t *Table) dropPushes(s *Session) {
	for _, p := range t.pushes[s.ID] {
		for ; p != nil; p = p.next {
			close(p.taken)
		}
	}
	delete(t.pushes, s.ID)
}

// OwingSizes lists the sessions with unanswered pushes.
func (t *Table) OwingSizes() (list []proto.SessionID) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for id := range t.pushes {
		list = append(list, id)
	}
	return list
}

// PushAge returns the age of a session's oldest unanswered push, or 0.
func (t *Table) PushAge(id proto.SessionID) (age time.Duration) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, p := range t.pushes[id] {
		age = max(age, t.Now().Sub(p.since))
	}
	return age
}
