package coherence

import (
	"context"
	"slices"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A writer pushes a file's size to the mounts that have it open (session/sizes.go), if a reply has said
// that there are any. Only exclusive grants and the replies to mutations say so. That misses no mount,
// because an open is counted before it recalls the exclusive lease and reads the size.

// watched reports whether a file that the caller may extend is open in another mount.
func (c *Claim) watched(ino proto.InodeID) bool {
	if c.call.Session == nil || !c.leases.cfg.Sessions.Watched(c.call.Session, ino) {
		return false
	}
	attr, _ := c.st.Attr(ino)
	return attr.Mode&posix.TypeMask == posix.TypeRegular
}

// noteWatched completes the reply to a mutation, whatever lease it grants.
func (c *Claim) noteWatched() {
	for _, ino := range c.covered() {
		if slices.Contains(c.Grants.GetExclusive(), uint64(ino)) {
			continue
		}
		// The holder of a range lease commits without waiting for absent sessions.
		if c.watched(ino) || c.DataPath && c.leases.cfg.Sessions.AbsentMayHold(footprint.Cached, ino) {
			if c.Grants == nil {
				c.Grants = &pb.Grants{}
			}
			c.Grants.Watched = append(c.Grants.Watched, uint64(ino))
		}
	}
}

// PushSize waits until the other mounts that have a file open have taken its size, or have expired.
// size counts only if the caller holds the exclusive lease. It takes no claim, because those mounts may
// need a lease to answer.
func (c *Claim) PushSize(ctx context.Context, ino proto.InodeID, size uint64) (*pb.PushSizeReply, error) {
	l := c.leases
	await := func(done <-chan struct{}) error {
		c.absent = done
		return c.wait(ctx)
	}
	for {
		over := l.cfg.Sessions.AwaitAbsent(footprint.Cached, ino)
		if over == nil {
			break
		}
		if err := await(over); err != nil {
			return nil, err
		}
	}
	var taken []<-chan struct{}
	reply, kind := &pb.PushSizeReply{}, proto.OK
	l.cfg.Store.Read(func(st *state.State) {
		var attr state.Attr
		if attr, kind = st.Attr(ino); kind == proto.OK && !c.call.Peer.MayWrite(st, ino) {
			kind = proto.Access
		}
		if owns, _ := l.exclusiveHolder(c.call.SessionID(), ino); owns {
			attr.Size = max(attr.Size, size)
		}
		if kind == proto.OK && attr.Size > 0 {
			taken = l.cfg.Sessions.PushSize(c.call.Session, ino, attr.Size, attr.Change)
		}
		c.st = st
		reply.Watched, reply.Size = c.watched(ino), attr.Size
	})
	for _, done := range taken {
		if err := await(done); err != nil {
			return nil, err
		}
	}
	return reply, c.call.Fail(kind, "")
}
