package fusefs

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/fusefs/internal/coherence"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// The kernel grants flock on a directory without a request. So the mount looks for such locks in
// /proc, and mirrors them at the master: one lock for all holders on this host. The holders' requests
// wait for that lock (dirlockwaits.go). Polling only takes it earlier, and finds that it can go.

// The interval between polls starts at firstPoll and doubles.
const (
	firstPoll  = 20 * time.Millisecond
	lockedPoll = 100 * time.Millisecond
	idlePoll   = time.Second
	idlePolls  = 500 // of all directories together in that time
)

var dirLockOwner = succession.Owner{ID: 1, Flock: true}

// dirLocks has the directories that are open, or still locked at the master.
type dirLocks struct {
	local     *procfs.Flocks // nil: the locks stay local
	count     atomic.Int32   // len(byInode)
	contended atomic.Int32   // of those
	frozen    atomic.Bool    // for a handover, while requests are paused

	// The polls of unlocked directories take turns. Thousands of them would otherwise queue ahead of the
	// requests, and each would search in vain for a descriptor whose release it holds up.
	polling sync.Mutex

	mu       sync.Mutex
	byInode  map[proto.InodeID]*dirLock
	restarts map[uint32]restart // by thread
}

type dirLock struct {
	ino     proto.InodeID
	number  uint64 // st_ino
	handles int    // guarded by dirLocks.mu

	mu       sync.Mutex
	user     uint32 // who opened it last; its lock counts for that user
	poll     *time.Timer
	interval time.Duration
	wanted   procfs.Flock
	granted  client.LockMode // by the master, which may be for earlier holders
	held     bool            // it is for the present ones
	recent   bool            // a path walk in progress may have begun before the grant
	blocked  time.Time       // since when a step waits for another host or for pages; zero if none does
	overdue  bool            // since then, a call has taken that for a deadlock
	err      error           // of the last attempt
	changed  chan struct{}   // nil unless a request waits

	// Only the goroutine in mirror changes these while it runs.
	cancel context.CancelFunc // of its step; nil if there is no such goroutine
	file   *client.File       // through which the lock is taken; may be nil
	record succession.Ref
}

func modeOf(l procfs.Flock) client.LockMode {
	switch {
	case l.Exclusive:
		return client.LockExclusive
	case l.Held:
		return client.LockShared
	}
	return client.LockNone
}

func (l *dirLocks) all() []*dirLock {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Values(l.byInode))
}

// dirLockOf returns the entry of a directory, which it creates if necessary, and adds to its handles.
func (s *fileSystem) dirLockOf(ino proto.InodeID, handles int) *dirLock {
	l := &s.dirLocks
	l.mu.Lock()
	defer l.mu.Unlock()
	d := l.byInode[ino]
	if d == nil {
		d = &dirLock{ino: ino, number: s.number(ino, 0), interval: firstPoll}
		l.byInode[ino] = d
		l.count.Add(1)
	}
	d.handles += handles
	return d
}

func (s *fileSystem) mirrorsLocks(dir proto.InodeID) bool {
	return s.dirLocks.local != nil && !dir.InSnapshot() // nobody can write there
}

// dirOpened precedes the reply to an open, or the first request if the handle is inherited.
func (s *fileSystem) dirOpened(ino proto.InodeID, handle uint64, thread, user uint32, inherited bool) {
	if !s.mirrorsLocks(ino) {
		return
	}
	d := s.dirLockOf(ino, 1)
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.user = user; d.wanted.Held && !inherited { // a process that locks again would look like the same holder
		s.look(d)
	}
	if s.dirLocks.local.Opened(d.number, handle, thread, inherited); !inherited && (d.poll == nil || d.interval > firstPoll) {
		s.pollIn(d, firstPoll)
	}
}

func (s *fileSystem) dirClosed(ino proto.InodeID, handle uint64) {
	if !s.mirrorsLocks(ino) {
		return
	}
	s.dirLocks.local.Closed(s.number(ino, 0), handle)
	d := s.dirLockOf(ino, -1)
	d.mu.Lock()
	defer d.mu.Unlock()
	if !s.dirLocks.forget(d) && d.wanted.Held {
		s.pollIn(d, 0)
	}
}

// forget removes a directory that is neither open nor locked. d.mu is held.
func (l *dirLocks) forget(d *dirLock) (gone bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byInode[d.ino] == d && d.handles == 0 && d.file == nil && d.cancel == nil {
		if delete(l.byInode, d.ino); l.count.Add(-1) == 0 {
			clear(l.restarts)
		}
		if d.poll != nil {
			d.poll.Stop()
		}
	}
	return l.byInode[d.ino] != d
}

// pollIn needs d.mu.
func (s *fileSystem) pollIn(d *dirLock, interval time.Duration) {
	if d.interval = interval; d.poll != nil {
		d.poll.Reset(interval)
		return
	}
	d.poll = time.AfterFunc(interval, func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		if !d.wanted.Held && d.file == nil {
			d.mu.Unlock()
			s.dirLocks.polling.Lock()
			defer s.dirLocks.polling.Unlock()
			d.mu.Lock()
		}
		if s.dirLocks.forget(d) {
			return
		}
		limit := lockedPoll
		if d.wanted.Held || d.file != nil || s.dirLocks.contended.Load() == 0 { // a waiter must not hoard other locks
			s.look(d)
			d.announce() // a waiter may have given up its own lock
		}
		if !d.wanted.Held && d.file == nil {
			limit = idlePoll * time.Duration(1+s.dirLocks.count.Load()/idlePolls)
		}
		s.pollIn(d, min(max(2*d.interval, firstPoll), limit))
	})
}

// look compares the local locks with the master's. Once they have changed hands or their mode, that
// is released, so that other hosts get their turn and a loss does not affect the new holders. d.mu
// is held.
func (s *fileSystem) look(d *dirLock) {
	now, continued := s.dirLocks.local.Current(d.number)
	if continued != procfs.Unknown && (modeOf(now) != modeOf(d.wanted) || now.Held && continued == procfs.No) {
		if d.wanted, d.held, d.err = now, false, nil; d.cancel != nil {
			d.cancel()
		}
		if !d.blocked.IsZero() { // the new holders have not waited yet
			d.blocked = time.Now()
		}
		d.overdue = false
		d.announce()
		s.pollIn(d, firstPoll)
	}
	if d.cancel == nil && s.hasStep(d) {
		d.cancel = func() {}
		go s.mirror(d)
	}
}

// hasStep needs d.mu.
func (s *fileSystem) hasStep(d *dirLock) bool {
	return !d.held && (d.file != nil || d.wanted.Held) && !(s.dirLocks.frozen.Load() && s.requests.Paused())
}

// announce wakes the waiting requests. d.mu is held.
func (d *dirLock) announce() {
	if d.changed != nil {
		close(d.changed)
		d.changed = nil
	}
}

// changes returns a channel for the next announce. d.mu is held.
func (d *dirLock) changes() <-chan struct{} {
	if d.changed == nil {
		d.changed = make(chan struct{})
	}
	return d.changed
}

// unlocked runs fn without d.mu. blocking: fn may wait for another host, or for a request's pages.
func (d *dirLock) unlocked(blocking bool, fn func()) {
	if blocking {
		d.blocked = time.Now()
	}
	d.announce()
	d.mu.Unlock()
	fn()
	d.mu.Lock()
	d.blocked, d.overdue = time.Time{}, false
}

// mirror releases and takes the master's lock until it matches the local ones.
func (s *fileSystem) mirror(d *dirLock) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for s.hasStep(d) {
		var ctx context.Context
		if ctx, d.cancel = context.WithCancel(context.Background()); d.file != nil {
			s.unlockDir(d)
		} else if err := s.lockDir(ctx, d); err != nil && ctx.Err() == nil {
			d.wanted, d.err = procfs.Flock{}, err
		}
		d.cancel()
	}
	d.cancel = nil
	d.announce()
}

// lockDir needs d.mu, and releases it while it blocks.
func (s *fileSystem) lockDir(ctx context.Context, d *dirLock) (err error) {
	l := client.Lock{Owner: dirLockOwner.ID, Flock: true, Mode: modeOf(d.wanted), End: client.LockEnd, Process: d.wanted.Process, User: d.user}
	var file *client.File
	if d.unlocked(false, func() { file, err = s.client.OpenInode(ctx, backend.Privileged, d.ino, unix.O_RDONLY) }); err != nil {
		return err
	}
	d.file, d.record = file, s.marker.handles.Add(uint64(d.ino), s.caches.Node(d.ino), 0, 0, 0, succession.MarkDirectory|succession.MarkLocked)
	if d.unlocked(false, func() { _, err = file.SetLock(ctx, l, false) }); proto.KindOf(err) == proto.Conflict {
		s.dirLocks.contended.Add(1)
		d.unlocked(true, func() { _, err = file.SetLock(ctx, l, true) })
		s.dirLocks.contended.Add(-1)
	}
	if err != nil || ctx.Err() != nil {
		return err
	}
	s.setGranted(d, l.Mode)
	d.held, d.recent = true, true
	d.unlocked(true, func() { s.caches.Locked(&coherence.Request{Context: ctx}, nil, client.SeenLeased) })
	return nil
}

// setGranted needs d.mu.
func (s *fileSystem) setGranted(d *dirLock, mode client.LockMode) {
	d.granted = mode
	s.marker.handles.Set(d.record, succession.HandleFlags, uint64(mode))
}

// unlockDir is the counterpart of lockDir. It saves what the holders have written first.
func (s *fileSystem) unlockDir(d *dirLock) {
	var err error
	if granted := d.granted; granted != client.LockNone {
		d.unlocked(true, func() { err = s.saveBelow(d.ino, granted == client.LockExclusive) })
	}
	if !d.held { // or a request has taken the lock back
		s.setGranted(d, client.LockNone)
		file := d.file
		d.unlocked(false, func() {
			err = errors.Join(err, file.Unlock(context.Background(), dirLockOwner.ID, true))
			_ = file.Close() // it only repeats the loss of the lock
		})
		s.marker.handles.Free(d.record)
		d.file = nil
	}
	if err != nil {
		s.log.Warn("cannot write back or unlock a directory", "inode", d.ino, "error", err)
	}
}

// saveBelow writes back what no recall would: mapped pages, and without leases all buffered data.
func (s *fileSystem) saveBelow(dir proto.InodeID, exclusive bool) (err error) {
	s.caches.Unlocking(&coherence.Request{Context: context.Background()}, exclusive)
	for _, h := range s.files.all() {
		if s.backend.CacheTTL() > 0 && h.flags&unix.O_ACCMODE != unix.O_RDONLY && s.caches.MayBeBelow(h.node, s.caches.Node(dir)) {
			err = errors.Join(err, s.backend.WriteBack(context.Background(), s.inode(h.node)))
		}
	}
	return err
}

// freeze leaves the master's queues for a handover, and waits for the steps in progress.
func (l *dirLocks) freeze(ctx context.Context) error {
	l.frozen.Store(true)
	for _, d := range l.all() {
		d.mu.Lock()
		for d.cancel != nil && ctx.Err() == nil {
			d.cancel()
			d.mu.Unlock()
			_ = syncx.Sleep(ctx, time.Millisecond)
			d.mu.Lock()
		}
		d.mu.Unlock()
	}
	return ctx.Err()
}

// inheritDirLock takes over the record of a predecessor's lock.
func (k *Succession) inheritDirLock(ino proto.InodeID, r succession.Ref) {
	d := k.fs.dirLockOf(ino, 0)
	d.record, d.granted = r, client.LockMode(k.Store.Handles.Get(r, succession.HandleFlags))
	d.held = d.granted != client.LockNone
	d.wanted = procfs.Flock{Held: d.held, Exclusive: d.granted == client.LockExclusive}
	d.file = k.Client.InheritLock(ino, dirLockOwner, d.held)
}

// pollDirLocks starts the polls of all directories, once a successor has inherited them.
func (k *Succession) pollDirLocks(from *succession.Handover) {
	s := k.fs
	if from != nil {
		for _, thread := range from.Restarting {
			s.dirLocks.noteRestart(thread)
		}
	}
	for _, d := range s.dirLocks.all() {
		d.mu.Lock()
		s.pollIn(d, firstPoll)
		d.mu.Unlock()
	}
}
