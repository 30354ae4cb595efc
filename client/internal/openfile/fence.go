package openfile

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/filelock"
	"github.com/distrifs/distrifs/client/internal/retry"
	"github.com/distrifs/distrifs/proto"
)

// File locks end with their session, and programs are not told. So a handle through which a lost
// lock was taken is fenced: it modifies nothing until it is closed or takes a lock again.
//
// An fcntl lock covers all descriptors of its process, and the client does not know which those
// are. While such a handle is fenced, so are the inode's others that were open at the loss.

// lockState is guarded by the inode's mutex.
type lockState struct {
	owners     map[filelock.Owner]struct{} // that requested a lock through the handle
	lost       atomic.Bool                 // one of them lost a lock; also read without the mutex
	lostFcntl  bool                        // and it was not a flock(2) lock
	bystander  bool                        // the handle was open when locks on the inode were lost
	unreported []*filelock.Held            // lost, and no call has failed for it yet
	guarding   bool                        // see Guard
	guards     []*Handle                   // whose locks protect this handle's file too
}

// Guard makes the handle's fence last until it is closed, and extends it to other, which may be nil.
func (h *Handle) Guard(other *Handle) {
	h.ino.mu.Lock()
	h.locks.guarding = true
	if h.ino.mu.Unlock(); other == nil {
		return
	}
	other.ino.mu.Lock()
	defer other.ino.mu.Unlock()
	other.locks.guards = append(slices.DeleteFunc(other.locks.guards, func(g *Handle) bool { return g == h || g.closed.Load() }), h)
}

// LostLock reports whether a lock that was taken through the handle has ended with its session.
func (h *Handle) LostLock() bool { return h.locks.lost.Load() }

// ConfirmLocks fails if the handle is fenced, and otherwise returns a context that is bound to the session.
func (h *Handle) ConfirmLocks(ctx context.Context) (context.Context, error) {
	i := h.ino
	if i.Session.Peek(true) == nil { // the change may need no lease, which would prove the session
		budget := retry.Start(ctx, i.IOTimeout)
		defer budget.End()
		if _, err := i.Session.Await(budget.Context(), true); err != nil {
			return nil, budget.Exhausted("confirm a lock on", i.name(), err)
		}
	}
	s, err := i.admit(ctx, h, false)
	if err != nil {
		return nil, err
	}
	return s.Bind(context.Background()), nil
}

// lostGuard needs the inode's mutex.
func (h *Handle) lostGuard() bool { return slices.ContainsFunc(h.locks.guards, (*Handle).LostLock) }

// SetPeers records what the master has said of the other holders of the inode's locks.
func (h *Handle) SetPeers(peers fstypes.LockPeers) {
	h.ino.mu.Lock()
	defer h.ino.mu.Unlock()
	h.ino.peers = peers
}

// Peers returns the last value of SetPeers.
func (h *Handle) Peers() fstypes.LockPeers {
	h.ino.mu.Lock()
	defer h.ino.mu.Unlock()
	return h.ino.peers
}

// Commit implements filelock.File. It leaves write errors pending.
func (h *Handle) Commit(ctx context.Context) error { return h.ino.flush(ctx, commit.Flush) }

// Hold implements filelock.File.
func (h *Handle) Hold() (release func()) { return h.ino.table.Acquire(h.ino.id).Release }

// HasWritten reports whether this client has written to the file since it opened it.
func (h *Handle) HasWritten() bool {
	h.ino.mu.Lock()
	defer h.ino.mu.Unlock()
	return h.ino.writes > 0
}

// Revalidate implements filelock.File.
func (h *Handle) Revalidate(attr fstypes.Attr) fstypes.Seen {
	i := h.ino
	unchanged := i.Chunks.Observe(i.id, attr.Change, i.Chunks.Stamp())
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.revalidate(attr, unchanged); unchanged {
		return fstypes.SeenSame
	}
	return fstypes.SeenChanged
}

// AddOwner precedes a lock request.
func (h *Handle) AddOwner(owner filelock.Owner) {
	h.ino.mu.Lock()
	defer h.ino.mu.Unlock()
	if h.locks.owners == nil {
		h.locks.owners = map[filelock.Owner]struct{}{}
	}
	h.locks.owners[owner] = struct{}{}
}

// RemoveOwner is called when an owner has closed the file.
func (h *Handle) RemoveOwner(owner filelock.Owner) {
	h.ino.mu.Lock()
	defer h.ino.mu.Unlock()
	if h.ino.Locks.Lost(h.ino.id) == nil { // otherwise fenceHandles still needs it
		delete(h.locks.owners, owner)
	}
}

// Locked lifts the fence after a lock was granted. A program that locks another range may still
// rely on the lost one, so that loss is reported once all the same.
func (h *Handle) Locked(l fstypes.Lock) {
	i := h.ino
	i.mu.Lock()
	defer i.mu.Unlock()
	if h.locks.bystander && !(h.locks.guarding && h.LostLock()) && i.Locks.Has(i.id, filelock.OwnerOf(l)) {
		h.locks.unreported = slices.DeleteFunc(h.locks.unreported, func(lost *filelock.Held) bool { return lost.Overlaps(l) })
		h.unfence()
	}
}

// fenceHandles fences the handles whose locks ended with the session. i.mu is held.
func (i *Inode) fenceHandles() {
	lost := i.Locks.Lost(i.id)
	if len(lost) == 0 {
		return
	}
	i.Logger.Error("locks were lost with the session; writes fail until the file is reopened or locked again", "inode", uint64(i.id))
	for h := range i.handles {
		h.locks.bystander = true
		for owner := range h.locks.owners {
			if held := lost[owner]; held != nil {
				if !h.locks.lost.Swap(true) {
					i.fenced = append(i.fenced, h)
				}
				h.locks.lostFcntl = h.locks.lostFcntl || !owner.Flock
				h.locks.unreported = append(h.locks.unreported, held)
			}
		}
	}
}

// isFenced needs the inode's mutex.
func (h *Handle) isFenced(mapped bool) bool {
	i := h.ino
	if mapped { // the kernel writes pages back through any handle of the inode
		return len(i.fenced) > 0 && !i.Locks.HasAny(i.id) || h.lostGuard()
	}
	return h.LostLock() || h.lostGuard() || h.locks.bystander && slices.ContainsFunc(i.fenced, func(other *Handle) bool { return other.locks.lostFcntl })
}

// unfence needs the inode's mutex.
func (h *Handle) unfence() {
	h.locks.lost.Store(false)
	h.locks.lostFcntl, h.locks.bystander = false, false
	h.ino.fenced = slices.DeleteFunc(h.ino.fenced, func(other *Handle) bool { return other == h })
}

// reportLostLock returns the error of a fenced handle, which also stands for the writes that were
// discarded with the lock. The inode's mutex is held.
func (h *Handle) reportLostLock() error {
	h.locks.unreported, h.reported = nil, h.ino.failures
	return h.ino.name().E(proto.SessionExpired, "keep a lock on",
		"the session expired or the mount crashed, and another client may have the lock; reopen the file or lock it again")
}
