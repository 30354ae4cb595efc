package client

import (
	"context"

	"github.com/distrifs/distrifs/client/internal/filelock"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
)

// SetLock acquires, converts or releases an advisory lock. With wait it blocks until the lock is
// granted or ctx ends; a lock that is granted just as ctx ends is returned as success. Data written
// under an exclusive lock is visible to the next holder on any client.
//
// Locks end with the session. After such a loss, writes through f fail until it is locked again.
//
// Errors: Conflict (only without wait), Deadlock (only with wait), NoLocks, Interrupted.
func (f *File) SetLock(ctx context.Context, l Lock, wait bool) (seen Seen, err error) {
	if l.Start > l.End || l.End > LockEnd || l.Mode > LockExclusive {
		return SeenChanged, proto.E(proto.Invalid, "lock", wire.InodeName(f.Inode()), "invalid range or mode")
	}
	if l.Mode != LockNone {
		f.h.AddOwner(filelock.OwnerOf(l))
	}
	if seen, err = f.c.locker.Set(ctx, f.h, l, wait); err == nil && l.Mode != LockNone {
		f.h.Locked(l)
	}
	return seen, err
}

// TestLock returns a lock that conflicts with l; ok is false if there is none. With LockNone it
// returns a lock that l's owner holds in that range.
func (f *File) TestLock(ctx context.Context, l Lock) (other Lock, ok bool, err error) {
	return f.c.locker.Test(ctx, f.Inode(), l)
}

// Unlock releases all locks of one owner on the file. It sends nothing if there are none.
func (f *File) Unlock(ctx context.Context, owner uint64, flock bool) error {
	l := Lock{Owner: owner, Flock: flock, End: LockEnd}
	defer f.h.RemoveOwner(filelock.OwnerOf(l))
	if !f.c.locks.Has(f.Inode(), filelock.OwnerOf(l)) {
		return nil
	}
	_, err := f.SetLock(ctx, l, false)
	return err
}
