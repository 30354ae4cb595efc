package kernelcache

import (
	"context"
	"slices"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/proto"
)

// Entries are entries of one directory that the kernel must stop using. It is an alias so that a
// fencer can be declared without importing this package.
type Entries = interface {
	Names() []string
	// Timeout is when they have expired by themselves.
	Timeout() time.Time
	// Inode returns the inode that the kernel got for one of the names, or 0 if that is unknown.
	Inode(name string) proto.InodeID
	// Waited reports that something has waited for a timer on their account.
	Waited()
	// Expired reports that the kernel has expired them all.
	Expired()
}

// fencer is a kernel that can keep path walks away from entries which it cannot expire yet. Its
// methods return when no walk that begins later can use them.
type fencer interface {
	ExpireEntries(ctx context.Context, dir proto.InodeID, entries Entries)
	// ExpireMoved is for the name that the rename in progress is about to give an entry.
	ExpireMoved(ctx context.Context, dir proto.InodeID, entries Entries)
	// FenceChange is for the entries that the call in progress in a directory changes, there or in
	// another one. remaining tells how much longer those of a directory may be cached.
	FenceChange(ctx context.Context, dir proto.InodeID, remaining func(proto.InodeID) time.Duration)
}

// stale implements Entries.
type stale struct {
	t       *Tracker
	dir     proto.InodeID
	names   []string
	timeout time.Time
	of      proto.InodeID // if not 0, they are only the names of this inode
	upTo    uint64        // the number of the last reply that it covers
	old     bool          // less than half of EntryTTL was left when they became stale
}

func (s *stale) Names() []string    { return s.names }
func (s *stale) Timeout() time.Time { return s.timeout }

func (s *stale) Waited() {
	if s.old {
		s.t.naturalExpiries.Add(1)
	} else {
		s.t.timerWaits.Add(1)
	}
}

func (s *stale) Inode(name string) proto.InodeID {
	s.t.mu.Lock()
	defer s.t.mu.Unlock()
	for _, r := range slices.Backward(s.t.log) {
		if r.dir != s.dir || r.late || r.number > s.upTo {
			continue
		}
		if r.name == name {
			if r.moved {
				return 0
			}
			return r.ino
		}
		for i := range r.page {
			if r.page[i].Name == name {
				return r.page[i].Inode
			}
		}
	}
	return 0
}

func (s *stale) Expired() {
	if s.of != 0 {
		return
	}
	s.t.mu.Lock()
	defer s.t.mu.Unlock()
	if s.t.latest[s.dir].number <= s.upTo {
		delete(s.t.latest, s.dir)
	}
	for i := range s.t.log {
		if r := &s.t.log[i]; r.dir == s.dir && r.number <= s.upTo {
			r.dir = 0
		}
	}
}

// cached returns the entries of a directory that may be cached, or nil.
func (t *Tracker) cached(dir proto.InodeID) *stale {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.trim(time.Now())
	latest, ok := t.latest[dir]
	if !ok {
		return nil
	}
	s := &stale{t: t, dir: dir, timeout: latest.at.Add(entryLifetime), upTo: latest.number}
	s.old = time.Until(s.timeout) < EntryTTL/2
	for _, r := range t.log {
		switch {
		case r.dir != dir:
		case r.page == nil:
			s.names = append(s.names, r.name)
		default:
			for i := range r.page {
				s.names = append(s.names, r.page[i].Name)
			}
		}
	}
	return s
}

// dropEntries returns when the kernel uses no cached entry of a directory.
func (t *Tracker) dropEntries(kernel fstypes.KernelCaches, dir proto.InodeID) {
	kernel.AwaitEntries(t.ctx, dir)
	if s := t.cached(dir); s != nil && len(s.names) > 0 {
		t.expire(kernel, s)
	}
}

// expire returns when the kernel uses none of the entries.
func (t *Tracker) expire(kernel fstypes.KernelCaches, s *stale) {
	if f, ok := kernel.(fencer); ok {
		f.ExpireEntries(t.ctx, s.dir, s)
		return
	}
	dropped := make(chan struct{})
	go func() {
		defer close(dropped)
		kernel.DropNames(s.dir, s.names)
	}()
	select {
	case <-dropped:
	case <-time.After(time.Until(s.timeout)):
		s.Waited()
	}
}

func (t *Tracker) fencer() fencer {
	t.mu.Lock()
	defer t.mu.Unlock()
	f, _ := t.kernel.(fencer)
	return f
}

// Fences reports whether the kernel orders an invalidation after the rename in progress.
func (t *Tracker) Fences() bool { return t.fencer() != nil }

// DropMoved returns when the kernel will not use the entry that a rename gives this name, and whose
// timeout ends after the given time.
func (t *Tracker) DropMoved(dir proto.InodeID, name string, left time.Duration) {
	s := &stale{t: t, dir: dir, names: []string{name}, timeout: time.Now().Add(left), old: left < EntryTTL/2}
	if f := t.fencer(); f != nil {
		f.ExpireMoved(t.ctx, dir, s)
		return
	}
	time.Sleep(left)
	s.Waited()
}

// FenceChange returns when other clients may see the change that the kernel is making in a directory.
// See fencer for remaining.
func (t *Tracker) FenceChange(dir proto.InodeID, remaining func(proto.InodeID) time.Duration) {
	if f := t.fencer(); f != nil {
		f.FenceChange(t.ctx, dir, remaining)
	}
}

// TimerWaits counts how often a call or a recall has waited for a timer because of cached entries.
func (t *Tracker) TimerWaits() uint64 { return t.timerWaits.Load() }

// NaturalExpiries counts the waits that TimerWaits leaves out, because the entries were about to
// time out anyway. Such a timeout can overtake an invalidation that nothing holds up.
func (t *Tracker) NaturalExpiries() uint64 { return t.naturalExpiries.Load() }
