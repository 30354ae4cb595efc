package coherence

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/fusefs/internal/sentinel"
	"github.com/distrifs/distrifs/proto"
)

// The mount's helpers and /proc, as modelKernel has them.

// Refresh is statx with AT_STATX_FORCE_SYNC.
func (k *modelKernel) Refresh(uint32, proto.InodeID) <-chan struct{} {
	return k.startHelper(&k.refreshing, sentinel.Getters, func(t *thread) {
		t.stats = true
		k.askForAttrs(t, nil, func(r *Request, attr *client.Attr) (time.Duration, bool) { return 0, k.tracker.ReplyRefresh(r, attr) })
	})
}

// Touch is utimensat.
func (k *modelKernel) Touch(uint32, proto.InodeID) <-chan struct{} {
	return k.startHelper(&k.touching, 1, func(t *thread) {
		k.changeUnderLock(t, false, func(r *Request, attr *client.Attr) bool {
			_, ok := k.tracker.ReplyTouch(r, attr)
			return ok
		})
	})
}

// startHelper returns nil if all helpers have a job.
func (k *modelKernel) startHelper(busy *atomic.Int32, helpers int32, job func(*thread)) <-chan struct{} {
	if busy.Add(1) > helpers {
		busy.Add(-1)
		return nil
	}
	done := make(chan struct{})
	go k.locked(func() {
		defer close(done)
		defer busy.Add(-1)
		t := k.newProgram(false)
		t.outsideRead = true
		k.preempt(t)
		job(t)
		t.activity = asleep
	})
	return done
}

// LookUp is fuse_iget. The helper does one job at a time, and /proc may hide it too.
func (k *modelKernel) LookUp(context.Context, proto.InodeID, bool) (size uint64, _ error) {
	returned := make(chan struct{})
	defer close(returned)
	k.locked(func() {
		k.until(func() bool { return !k.helping })
		k.helping = true
		t := k.newProgram(k.hidesCallers && k.seed%4 < 2)
		t.stats = true
		k.askForAttrs(t, nil, func(r *Request, attr *client.Attr) (time.Duration, bool) {
			r.Returned = returned
			_, ttl := k.tracker.ReplyEntry(r, FromLookup, backend.Entry{}, attr)
			return ttl, true
		})
		size, k.helping, t.activity = k.size, false, asleep
	})
	return size, nil
}

// AwaitLock is vfs_set_acl in a process that may have to start first.
func (k *modelKernel) AwaitLock(proto.InodeID) error {
	if k.unprivileged {
		return unix.EPERM
	}
	k.locked(func() {
		t := k.newThread()
		for range 4 {
			k.preempt(t)
		}
		k.lockInode(t)()
	})
	return nil
}

// ask is a question about a thread's system call.
func (k *modelKernel) ask(id uint32, is func(*thread) bool) (a procfs.Answer) {
	k.locked(func() {
		if t := k.threads[id]; t != nil {
			a = either(is(t), procfs.Yes, procfs.No)
		}
	})
	return a
}

func (k *modelKernel) InRead(id, _ uint32) procfs.Answer {
	return k.ask(id, func(t *thread) bool { return !t.outsideRead })
}

func (*modelKernel) WriteFlags(id uint32) (uint64, bool) { return 0, id != 0 }

func (k *modelKernel) InFault(id uint32) procfs.Answer {
	return k.ask(id, func(t *thread) bool { return t.maps })
}

func (k *modelKernel) Reads(id uint32) procfs.Answer { return k.InRead(id, 0) }

func (k *modelKernel) SleepsInRead(id uint32, _ string, _ uint32) bool {
	return k.ask(id, func(t *thread) bool { return t.reads && !t.splices && t.activity != running }) == procfs.Yes
}

func (k *modelKernel) CopiesNoPage(id uint32, unannounced bool) procfs.Answer {
	return k.ask(id, func(t *thread) bool { return t.maps || t.stats || unannounced && !t.outsideRead && !t.splices })
}

func (k *modelKernel) InSplice(id uint32) procfs.Answer {
	return k.ask(id, func(t *thread) bool { return t.splices })
}

func (k *modelKernel) InLockingCall(id uint32) procfs.Answer {
	return k.ask(id, func(t *thread) bool { return t.locks })
}

// Cached is statx with AT_STATX_DONT_SYNC.
func (k *modelKernel) Cached(id uint32, _ proto.InodeID) (size uint64, known bool) {
	k.locked(func() { size, known = k.size, k.threads[id] != nil })
	k.delay(6)
	return size, known
}

func (k *modelKernel) Using(_ string, _ uint32, among ...uint32) (ids []uint32) {
	k.delay(5)
	k.locked(func() {
		for id, t := range k.threads {
			if t.id != 0 && t.activity != asleep && (len(among) == 0 || slices.Contains(among, id)) {
				ids = append(ids, id)
			}
		}
	})
	slices.Sort(ids)
	return ids
}

func (k *modelKernel) InFlight(request uint64) (is bool) {
	k.locked(func() { is = k.inFlight[request] })
	return is
}

func (k *modelKernel) Activity(id uint32) (a procfs.Activity) {
	k.locked(func() {
		if a = asleep; k.threads[id] != nil {
			a = k.threads[id].activity
		}
	})
	return a
}

func (*modelKernel) Buffers(uint32) int                       { return 1 }
func (*modelKernel) Visible(id uint32) bool                   { return id != 0 }
func (*modelKernel) InRestartableLookup(uint32) procfs.Answer { return procfs.Unknown }
func (*modelKernel) InRename(uint32) procfs.Answer            { return procfs.Unknown }

func (k *modelKernel) Notifier(id uint32) procfs.Activity { return k.Activity(id) }
