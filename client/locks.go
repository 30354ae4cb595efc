package client

import (
	"cmp"
	"context"

	"github.com/distrifs/distrifs/client/internal/filelock"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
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
		return SeenChanged, f.named(wire.InodeName(f.Inode()).E(proto.Invalid, "lock", "invalid range or mode"))
	}
	l.User = cmp.Or(l.User, f.c.opts.Cred.UID)
	if l.Mode != LockNone {
		f.h.AddOwner(filelock.OwnerOf(l))
	}
	if l.Mode != LockExclusive && f.c.locks.Has(f.Inode(), filelock.OwnerOf(l)) {
		// A release goes ahead after any error, but an interrupted downgrade can be repeated.
		if err := f.h.BeforeUnlock(ctx); l.Mode != LockNone && proto.KindOf(err) == proto.Interrupted {
			return SeenChanged, f.named(err)
		}
	}
	if seen, err = f.c.locker.Set(ctx, lockedFile{f}, l, wait); err == nil && l.Mode != LockNone {
		f.h.Locked(l)
	}
	return seen, f.named(err)
}

// lockedFile implements filelock.File. With one field, that takes no allocation.
type lockedFile struct{ *File }

func (f lockedFile) Revalidate(attr Attr) Seen { return f.h.Revalidate(attr) }
func (f lockedFile) Hold() (release func())    { return f.h.Hold() }

// Commit lets all that was changed under a lock survive this client, as a close does. It waits for no
// sync of another file.
func (f lockedFile) Commit(ctx context.Context) error {
	if err := f.h.Commit(ctx); err != nil {
		return err
	}
	return f.c.queue.AwaitAllReceived(ctx)
}

// SetPeers does not rely on the master to know that this client has no leases: older ones do not tell.
func (f lockedFile) SetPeers(peers *pb.LockPeers, foreign bool) {
	f.h.SetPeers(LockPeers{Abandoned: peers.GetAbandoned(), Incoherent: peers.GetIncoherent() || foreign && !f.c.cache.Enabled()})
}

// ExpectLease asks for the lease if this client has written to the file, and so will probably again.
func (f lockedFile) ExpectLease() (admit func(*pb.SetLockReply)) {
	c := f.c
	if !c.cache.Enabled() || !f.h.HasWritten() {
		return nil
	}
	began := c.cache.Begin()
	return func(reply *pb.SetLockReply) {
		c.files.TakeLease(wire.Attr(reply.Attr), reply.First, func(attr *Attr) { c.cache.Admit(began, reply.Grants).PutAttr(attr) })
	}
}

// TestLock returns a lock that conflicts with l; ok is false if there is none. With LockNone it
// returns a lock that l's owner holds in that range.
func (f *File) TestLock(ctx context.Context, l Lock) (other Lock, ok bool, err error) {
	other, ok, err = f.c.locker.Test(ctx, lockedFile{f}, l)
	return other, ok, f.named(err)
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

// LockPeers returns what the master said with its last reply to SetLock or TestLock on this inode.
func (f *File) LockPeers() LockPeers { return f.h.Peers() }

// Guard declares that the locks of f also protect other files. Once f has lost a lock, it stays
// fenced, and writes and syncs through the others fail too, until f is closed.
func (f *File) Guard(others ...*File) {
	f.h.Guard(nil)
	for _, other := range others {
		f.h.Guard(other.h)
	}
}

// LostLock reports whether f is fenced because a lock has ended with its session.
func (f *File) LostLock() bool { return f.h.LostLock() }
