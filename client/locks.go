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
		return SeenChanged, proto.E(proto.Invalid, "lock", wire.InodeName(f.ino.id), "invalid range or mode")
	}
	if l.Mode != LockNone {
		f.noteOwner(filelock.OwnerOf(l))
	}
	if seen, err = f.ino.c.locker.Set(ctx, lockedFile{f.ino}, l, wait); err == nil && l.Mode != LockNone {
		f.relocked(l)
	}
	return seen, err
}

// TestLock returns a lock that conflicts with l; ok is false if there is none. With LockNone it
// returns a lock that l's owner holds in that range.
func (f *File) TestLock(ctx context.Context, l Lock) (other Lock, ok bool, err error) {
	return f.ino.c.locker.Test(ctx, f.ino.id, l)
}

// Unlock releases all locks of one owner on the file. It sends nothing if there are none.
func (f *File) Unlock(ctx context.Context, owner uint64, flock bool) error {
	l := Lock{Owner: owner, Flock: flock, End: LockEnd}
	defer f.forgetOwner(filelock.OwnerOf(l))
	if !f.ino.c.locks.Has(f.ino.id, filelock.OwnerOf(l)) {
		return nil
	}
	_, err := f.SetLock(ctx, l, false)
	return err
}

// lockedFile implements filelock.File.
type lockedFile struct{ *inode }

func (i lockedFile) Inode() proto.InodeID { return i.id }

func (i lockedFile) Commit(ctx context.Context) error { return i.flush(ctx, false) }

func (i lockedFile) Hold() (release func()) {
	held := i.c.acquire(i.id)
	return func() { i.c.giveBack(held) }
}

func (i lockedFile) Revalidate(attr Attr) Seen {
	same := i.c.locations.saw(i.id, attr.Change, i.c.locations.asking())
	i.mu.Lock()
	defer i.mu.Unlock()
	i.absorb(attr, same)
	if !same {
		i.content++
		i.durable = false
		return SeenChanged
	}
	return SeenSame
}
