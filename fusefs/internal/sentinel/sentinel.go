package sentinel

import (
	"context"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"

	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/fusefs/internal/transport"
	"github.com/distrifs/distrifs/internal/syncx"
)

const (
	armPatience    = time.Second            // until a change is synced instead
	lockedPatience = 20 * time.Millisecond  // the same, if its caller may keep the helper waiting
	idlePatience   = 2 * time.Second        // of a sync that nobody waits for; an unmount would
	helperLinger   = 250 * time.Millisecond // so that frequent syncs share one process
	retryPause     = time.Second
	killPoll       = 100 * time.Millisecond
)

// Mount is what a Sentinel needs of the filesystem.
type Mount interface {
	// OpenFiles reports whether any file is open, and whether one can be mapped for writing.
	OpenFiles() (open, mappable bool)
	// SyncFS does the work of a syncfs.
	SyncFS(ctx context.Context) error
	// SyncChanges makes all but the stores to mappings durable. It waits for no page.
	SyncChanges(ctx context.Context) error
}

// Sentinel implements transport.Sentinel. Start, Settle, Barrier and Close do nothing if it is nil.
type Sentinel struct {
	files   files
	mount   Mount
	device  string
	visible func(thread uint32) bool
	log     *slog.Logger
	warn    rate.Sometimes
	helper  helper

	disabled bool // it is never armed

	// It is armed while these are equal: the first counts the times that it may have become clean.
	cleanings, armedAt atomic.Uint64

	caller  atomic.Uint32 // the last thread that has changed anything
	pruned  atomic.Bool   // the helper must look its directory up, under the lock of the root
	failing atomic.Bool   // a sync has failed, and the SETATTR is still unanswered
}

// New sets the sentinel of a device, such as "0:57". visible is procfs.Threads.Visible.
func New(kernel *transport.Device, mount Mount, device string, visible func(uint32) bool, log *slog.Logger) *Sentinel {
	s := &Sentinel{mount: mount, device: device, visible: visible, log: log, warn: rate.Sometimes{Interval: time.Minute}}
	s.files.kernel, s.files.writeBack = kernel, s.writeBack
	s.helper.linger = helperLinger
	s.cleanings.Store(1)
	s.pruned.Store(true)
	if s.helper.file, s.disabled = newPin(), !mayDirty(); s.disabled {
		log.Warn("kernel.panic_on_warn is set, so the mount syncs each change instead of preparing for syncfs")
	}
	kernel.SetSentinel(s)
	return s
}

// Start arms the sentinel once requests are being served, and waits briefly for that.
func (s *Sentinel) Start() {
	if s == nil {
		return
	}
	done := make(chan bool, 1)
	go func() { done <- s.arm() }()
	select {
	case <-done:
	case <-time.After(armPatience):
	}
}

// Settle waits until the helper has finished its job, so that it keeps no unmount from succeeding.
func (s *Sentinel) Settle() {
	if s != nil {
		s.helper.mu.Lock()
		defer s.helper.mu.Unlock()
	}
}

// Close follows the end of the mount.
func (s *Sentinel) Close() {
	if s != nil {
		awaitShutdown(s.device)
		s.helper.close()
	}
}

func (s *Sentinel) isArmed() bool { return s.armedAt.Load() == s.cleanings.Load() }

// run has the helper do a job. s.helper.mu is held.
func (s *Sentinel) run(kind string) (err error) {
	for try := 0; try < 2 && !syncx.IsClosed(s.files.kernel.Ended()); try++ { // an idle helper may have been killed
		err = s.helper.run(job{kind: kind, device: s.device, thread: s.caller.Load()})
		if s.files.setRound(nil); err == nil {
			s.pruned.Store(false)
			return nil
		}
	}
	if syncx.IsClosed(s.files.kernel.Ended()) {
		return unix.ENOTCONN
	}
	s.warn.Do(func() { s.log.Warn("cannot prepare for syncfs; syncing each change instead", "error", err) })
	return err
}

func (s *Sentinel) runAlone(kind string) error {
	s.helper.mu.Lock()
	defer s.helper.mu.Unlock()
	return s.run(kind)
}

// arm reports whether the sentinel has been dirty at some time during the call. A sync that has cleaned
// it since then covers the caller's change.
func (s *Sentinel) arm() bool {
	s.helper.mu.Lock()
	defer s.helper.mu.Unlock()
	cleanings := s.cleanings.Load()
	if s.armedAt.Load() == cleanings {
		return true
	}
	if !s.disabled && s.run(jobArm) == nil {
		s.armedAt.Store(cleanings)
		return true
	}
	return false
}

// Serve implements transport.Sentinel.
func (s *Sentinel) Serve(r transport.Request, number uint64, args []byte) bool {
	if forgets(r, args, dirNode) {
		s.pruned.Store(true)
	}
	if forgets(r, args, sentinelNode) { // it had no pin
		s.cleanings.Add(1)
		go s.arm()
	}
	if r.Node == fuse.FUSE_ROOT_ID && r.Thread == s.helper.pid.Load() && s.visible(r.Thread) && s.admit(r, number) {
		return true
	}
	return s.files.Serve(r, number, args)
}

// admit answers the helper's permission check of the root, which must not wait for a master that is down.
// The notification makes the kernel keep the attributes that it has, and cache no ACL. A user other than
// root may need that ACL, so its check is answered here only after a failed sync.
func (s *Sentinel) admit(r transport.Request, number uint64) bool {
	kernel, failing := s.files.kernel, s.failing.Load() || os.Geteuid() == 0
	switch {
	case r.Op == opGetAttr && failing:
		kernel.InodeNotify(r.Node, -1, 0)
		kernel.Reply(number, 0, bytesOf(&fuse.AttrOut{Attr: fuse.Attr{Mode: unix.S_IFDIR}}))
	case r.Op == opGetXattr && failing:
		kernel.InodeNotify(r.Node, -1, 0)
		kernel.Reply(number, unix.ENODATA, nil)
	default:
		return false
	}
	return true
}

// Cover implements transport.Sentinel.
func (s *Sentinel) Cover(r transport.Request, number uint64) error {
	if s.caller.Store(r.Thread); s.isArmed() {
		return nil
	}
	s.files.kernel.WillBlock(number)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	patience := armPatience
	if r.Node == fuse.FUSE_ROOT_ID && s.pruned.Load() {
		patience = lockedPatience
	}
	armed, synced := make(chan bool, 1), make(chan error, 1)
	go func() { armed <- s.arm() }()
	fallback := time.AfterFunc(patience, func() { synced <- s.mount.SyncChanges(ctx) })
	defer fallback.Stop()
	for {
		select {
		case ok := <-armed:
			if ok {
				return nil
			}
			if fallback.Stop() {
				fallback.Reset(0)
			}
		case err := <-synced:
			return err
		case <-s.files.kernel.Ended():
			return nil
		case <-time.After(killPoll):
			if procfs.FateOf(r.Thread) == procfs.Killed {
				return unix.EINTR
			}
		}
	}
}

// writeBack precedes the reply to the sentinel's SETATTR. The flusher also sends one for an inode that has
// been dirty for 30 s, and whenever a mapping has dirtied many pages. Those should empty no cache and
// flush no disk.
func (s *Sentinel) writeBack(flusher uint32) {
	s.cleanings.Add(1)
	unawaited := s.visible(flusher) && procfs.FlushesUnasked(flusher) == procfs.Yes
	open, mappable := s.mount.OpenFiles()
	if (mappable || open && unawaited) && s.rearm() && unawaited {
		return
	}
	for !s.sync(unawaited && !open) {
		select { // a failure that cannot be reported leaves only waiting
		case <-s.files.kernel.Ended():
			return
		case <-time.After(retryPause):
		}
	}
}

// sync reports whether the SETATTR may be answered. After a failure the sentinel must be dirty again.
func (s *Sentinel) sync(briefly bool) bool {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	if briefly {
		defer time.AfterFunc(idlePatience, cancel).Stop()
	}
	err := s.mount.SyncFS(ctx)
	if err == nil {
		return true
	}
	s.failing.Store(true)
	defer s.failing.Store(false)
	if ctx.Err() == nil {
		s.log.Error("a sync of the mount has failed", "error", err)
		if s.runAlone(jobFail) != nil {
			return false
		}
	}
	return s.arm()
}

// rearm is arm, and keeps trying in the background while no change would: stores send no request.
func (s *Sentinel) rearm() bool {
	if s.arm() {
		return true
	}
	time.AfterFunc(retryPause, func() {
		if _, mappable := s.mount.OpenFiles(); mappable && !syncx.IsClosed(s.files.kernel.Ended()) {
			s.rearm()
		}
	})
	return false
}

// Barrier returns the number of a request that follows all write-backs that the kernel has begun. It sends
// its background requests in order, and the helper's READs are among them. Without a helper, it
// returns the caller's own request.
func (s *Sentinel) Barrier(own uint64) (request uint64, err error) {
	if s == nil || s.disabled {
		return own, nil
	}
	err = s.runAlone(jobArm)
	return s.files.lastRead.Load(), err
}
