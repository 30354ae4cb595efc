package access

import (
	"context"
	"slices"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Caller is the authenticated peer of a call. The zero value, a peer of an open cluster, may do
// everything.
type Caller struct {
	Identity    uint64 // 0: it has no credentials
	Name        string
	Admin       bool
	Export      *pb.Export                   // nil: it is not restricted
	Keys        *auth.TokenKeys              // nil: replies carry no tokens
	AnySquashed bool                         // some identity of the cluster is root-squashed
	Exported    []uint32                     // the volumes of all writable exports of the cluster
	Refused     func(what string, why error) // writes to the audit log; may be nil
}

type contextKey struct{}

var unauthenticated Caller

// With returns a context that carries a caller.
func With(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, contextKey{}, &c)
}

// From returns the caller of a context, which must not be modified. It is never nil.
func From(ctx context.Context) *Caller {
	if c, ok := ctx.Value(contextKey{}).(*Caller); ok {
		return c
	}
	return &unauthenticated
}

// Restricted reports whether the caller has an export. A nil caller is the master itself.
func (c *Caller) Restricted() bool { return c != nil && c.Export != nil }

// Squashed reports whether the caller's root is mapped to nobody.
func (c *Caller) Squashed() bool { return c.Restricted() && c.Export.RootSquash }

// Root returns the top directory of what the caller can see.
func (c *Caller) Root() proto.InodeID {
	if c.Export.GetVolume() == 0 {
		return proto.RootInode
	}
	return proto.InodeID(c.Export.Root)
}

// Cred returns the credentials that count for those that the caller states.
func (c *Caller) Cred(stated state.Cred) state.Cred {
	if c.Squashed() {
		return stated.Squash()
	}
	return stated
}

// MayUse reports whether the caller may use a session or tombstone of the identity owner, and
// audits a refusal. What predates the cluster's credentials belongs to nobody and had no limits.
func (c *Caller) MayUse(what string, owner uint64) bool {
	ok := owner == c.Identity || owner == 0 && !c.Restricted()
	if !ok {
		c.refuse(proto.NotPermitted, "use", what, "it belongs to another identity")
	}
	return ok
}

// Manages reports whether the caller may manage the volumes that it can reach.
func (c *Caller) Manages() bool { return c.Identity == 0 || c.Admin || c.Export.GetManage() }

// MayManage is Manages as an error, which it audits.
func (c *Caller) MayManage(op, subject string) error {
	if c.Manages() {
		return nil
	}
	return c.refuse(proto.NotPermitted, op, subject, "this needs the role admin, or a token created with --manage")
}

// MayWrite reports whether the export lets some user change an inode that is inside it.
func (c *Caller) MayWrite(st *state.State, ino proto.InodeID) bool {
	return !ino.InSnapshot() && (!c.Restricted() || !c.Export.ReadOnly && c.anyUserMay(st, ino, posix.Write))
}

// MayRead is MayWrite for reading.
func (c *Caller) MayRead(st *state.State, ino proto.InodeID) bool {
	return c.anyUserMay(st, ino, posix.Read)
}

func (c *Caller) anyUserMay(st *state.State, ino proto.InodeID, mask uint32) bool {
	anyUser := posix.AnyUser
	anyUser.Privileges |= proto.VerifiedAccess
	return !c.Squashed() || st.Access(ino, anyUser, mask) == proto.OK
}

// MayReflink reports whether one file's chunks may be shared with another. A reflink raises no
// version, so whoever has a write token for the source must be allowed to change the target too.
func (c *Caller) MayReflink(st *state.State, from, to proto.InodeID) bool {
	source, _ := st.Attr(from)
	target, _ := st.Attr(to)
	separates := func(export uint32) bool {
		return st.Encloses(export, source.Volume) && !st.Encloses(export, target.Volume)
	}
	if source.Volume != target.Volume && slices.ContainsFunc(c.Exported, separates) {
		return false
	}
	return !c.AnySquashed || st.Access(to, posix.AnyUser, posix.Write) == proto.OK
}

// refuse audits a refusal and returns it.
func (c *Caller) refuse(kind proto.Kind, op, subject, why string) error {
	err := proto.E(kind, op, subject, why)
	if c.Refused != nil {
		c.Refused(op+" "+subject, err)
	}
	return err
}
