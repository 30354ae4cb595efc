package client

import (
	"slices"

	"github.com/distrifs/distrifs/client/internal/filelock"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
)

// Locks end with their session, and programs are not told. So a File through which a lost lock was
// taken is fenced: it modifies nothing until it is closed or a lock is taken through it again.
//
// An fcntl lock covers all descriptors of its process, and the client does not know which those
// are. While such a File is fenced, so are the others of the inode that were open at the loss.

// fileLocks is the lock state of a File. Guarded by inode.mu.
type fileLocks struct {
	owners     map[filelock.Owner]struct{} // that asked for a lock through it
	lost       bool                        // one of them lost a lock
	lostFcntl  bool                        // and it was not of flock(2)
	bystander  bool                        // it was open when locks on the inode were lost
	unreported []*filelock.Held            // lost, and no call has failed for it yet
}

// loseLocks fences the files whose locks ended with the session; i.mu is held.
func (i *inode) loseLocks(lost map[filelock.Owner]*filelock.Held) {
	if len(lost) == 0 {
		return
	}
	i.c.opts.Logger.Error("locks were lost with the session; writes fail until the file is reopened or locked again", "inode", uint64(i.id))
	for f := range i.files {
		f.locks.bystander = true
		for owner := range f.locks.owners {
			if held := lost[owner]; held != nil {
				f.locks.lost, f.locks.lostFcntl = true, f.locks.lostFcntl || !owner.Flock
				f.locks.unreported = append(f.locks.unreported, held)
				i.fenced = append(slices.DeleteFunc(i.fenced, f.is), f)
			}
		}
	}
}

func (f *File) is(other *File) bool { return f == other }

// hasLostLocks needs i.mu.
func (i *inode) hasLostLocks() bool { return len(i.fenced) > 0 }

// isFenced needs ino.mu.
func (f *File) isFenced(mapped bool) bool {
	i := f.ino
	if mapped { // the kernel writes pages back through any open file of the inode
		return i.hasLostLocks() && !i.c.locks.HasAny(i.id)
	}
	return f.locks.lost || f.locks.bystander && slices.ContainsFunc(i.fenced, func(g *File) bool { return g.locks.lostFcntl })
}

// reportLostLock returns the error for a fenced file. It stands for the writes that were discarded
// with the lock, too. ino.mu is held.
func (f *File) reportLostLock() error {
	f.locks.unreported, f.seen = nil, f.ino.failures
	return proto.E(proto.SessionExpired, "keep a lock on", wire.InodeName(f.ino.id),
		"the session expired, and another client may have the lock; reopen the file or lock it again")
}

// noteOwner precedes a lock request.
func (f *File) noteOwner(owner filelock.Owner) {
	f.ino.mu.Lock()
	defer f.ino.mu.Unlock()
	if f.locks.owners == nil {
		f.locks.owners = map[filelock.Owner]struct{}{}
	}
	f.locks.owners[owner] = struct{}{}
}

// forgetOwner is called when an owner has closed the file.
func (f *File) forgetOwner(owner filelock.Owner) {
	f.ino.mu.Lock()
	defer f.ino.mu.Unlock()
	if f.ino.c.locks.Lost(f.ino.id) == nil { // otherwise loseLocks still needs it
		delete(f.locks.owners, owner)
	}
}

// relocked lifts the fence after a lock was granted. A program that locks another range may still
// rely on the lost one, so that loss is reported once all the same.
func (f *File) relocked(l Lock) {
	i := f.ino
	i.mu.Lock()
	defer i.mu.Unlock()
	if !f.locks.bystander || !i.c.locks.Has(i.id, filelock.OwnerOf(l)) {
		return
	}
	f.locks.unreported = slices.DeleteFunc(f.locks.unreported, func(o *filelock.Held) bool { return o.Overlaps(l) })
	f.unfence()
}

// unfence needs ino.mu.
func (f *File) unfence() {
	f.locks.lost, f.locks.lostFcntl, f.locks.bystander = false, false, false
	f.ino.fenced = slices.DeleteFunc(f.ino.fenced, f.is)
}
