package claim

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"sync/atomic"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/filelock"
	"github.com/distrifs/distrifs/client/internal/retry"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Mark is the extended attribute that names the last node to have claimed a directory.
const Mark = "trusted.distrifs.claim"

// Claim is a client's share in its node's claim. A nil Claim needs none.
type Claim struct {
	Sessions *session.Manager
	Locks    *filelock.Table
	Node     string
	Lost     func(error) // called once, by Renew

	dir atomic.Uint64 // 0 until Take or Inherit
}

var errContended = errors.New("another node holds its lock")

// Take claims a directory, or fails with Conflict. The caller then sets the mark unless marked is true.
// After a failure, it ends the session.
func (c *Claim) Take(ctx context.Context, dir proto.InodeID) (marked bool, err error) {
	s, err := c.Sessions.Await(ctx, false)
	if err != nil {
		return false, err
	}
	c.Inherit(dir)
	err = c.lock(ctx, s, func(mark string, contended bool) error {
		if marked = mark == c.Node; contended {
			return proto.E(proto.Conflict, "", "", "another node is using the volume"+c.name(mark)+"; a dead node's claim ends with its session")
		}
		return nil
	})
	return marked, err
}

// Inherit is Take for the successor of a process that has succeeded.
func (c *Claim) Inherit(dir proto.InodeID) {
	if c != nil {
		c.dir.Store(uint64(dir))
	}
}

// Renew carries the claim over into a new session. It fails with SessionExpired if that ends too. After
// any other error the client must not go on.
func (c *Claim) Renew(ctx context.Context, s *session.Session) (err error) {
	if c == nil || c.dir.Load() == 0 {
		return nil
	}
	kept := false
	c.Sessions.WhileCurrent(s, func() { kept = c.Locks.HasAny(proto.InodeID(c.dir.Load())) })
	for delays := retry.Backoff(); !kept; {
		err = c.lock(ctx, s, func(mark string, contended bool) error {
			if mark != c.Node {
				return proto.E(proto.Stale, "", "", "its session has expired, and it is no longer the last node to have claimed it"+c.name(mark))
			}
			if contended { // the other node either gives up, or sets the mark
				return errContended
			}
			return nil
		})
		switch kind := proto.KindOf(err); {
		case err == nil, kind == proto.SessionExpired:
			return err
		case kind == proto.Stale, kind == proto.NotFound:
			c.Lost(fmt.Errorf("the mount has lost its volume, and discards what it had not saved: %w", err))
			return err
		case delays.Wait(ctx) != nil:
			return ctx.Err()
		}
	}
	return nil
}

func (c *Claim) name(mark string) string {
	if mark == "" || mark == c.Node {
		return ""
	}
	return fmt.Sprintf(" (%.253q)", mark)
}

// lock takes the lock, and keeps it in the table if judge accepts what is found afterwards.
func (c *Claim) lock(ctx context.Context, s *session.Session, judge func(mark string, contended bool) error) error {
	hash := fnv.New64a()
	hash.Write([]byte(c.Node))
	own, dir := hash.Sum64()>>2+1, proto.InodeID(c.dir.Load())
	for {
		hellos := c.Sessions.Ticket(ctx)
		mark, contended, err := c.ask(ctx, s, uint64(dir), own)
		if err == nil {
			err = judge(mark, contended)
		}
		if err != nil {
			return err
		}
		note := func(mode fstypes.LockMode) bool {
			return c.Sessions.WhileCurrent(s, func() { c.Locks.Note(dir, fstypes.Lock{Mode: mode, Start: own, End: own}) })
		}
		if !note(fstypes.LockShared) {
			return proto.SessionExpired
		}
		if !c.Sessions.Overlaps(hellos) {
			return nil
		}
		note(fstypes.LockNone) // a new leader has not heard of it
	}
}

// ask locks the node's byte, looks for locks on the others, and reads the mark, in this order.
func (c *Claim) ask(ctx context.Context, s *session.Session, dir, own uint64) (mark string, contended bool, err error) {
	m, rpc := c.Sessions, c.Sessions.Master()
	if _, err := session.Within(ctx, m, s, func(ctx context.Context, who *pb.Caller) (*pb.SetLockReply, error) {
		return rpc.SetLock(ctx, &pb.SetLockRequest{Caller: who, Lock: &pb.Lock{Inode: dir, Mode: pb.LockMode_LOCK_SHARED, Start: own, End: own}})
	}); err != nil {
		return "", false, err
	}
	for _, others := range [][2]uint64{{0, own - 1}, {own + 1, fstypes.LockEnd}} {
		reply, err := session.Within(ctx, m, s, func(ctx context.Context, who *pb.Caller) (*pb.TestLockReply, error) {
			return rpc.TestLock(ctx, &pb.TestLockRequest{Caller: who, Lock: &pb.Lock{Inode: dir, Mode: pb.LockMode_LOCK_EXCLUSIVE, Start: others[0], End: others[1]}})
		})
		if err != nil {
			return "", false, err
		}
		contended = contended || reply.Conflict
	}
	reply, err := session.Within(ctx, m, s, func(ctx context.Context, who *pb.Caller) (*pb.GetXattrReply, error) {
		return rpc.GetXattr(ctx, &pb.GetXattrRequest{Caller: who, Inode: dir, Name: []byte(Mark)})
	})
	if proto.KindOf(err) == proto.NoAttr {
		err = nil
	}
	return string(reply.GetValue()), contended, err
}
