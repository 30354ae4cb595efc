package coherence

import (
	"context"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/leases"
	"github.com/distrifs/distrifs/proto"
)

// A reflink makes the source's cached chunk locations unfit for writes. A recall and a higher change
// counter tell clients so, but also cost them their cached data, which readers could go on using.
// So if the source has no writer, both are deferred until a session opens it for writing or asks for
// its exclusive lease. The log remembers such files (state.UnannouncedReflink).
//
// A truncation by path does neither if a listing has brought the exclusive lease. It therefore
// locates its chunk again.

// HoldReflinkSource keeps other sessions from changing a file until release is called. The caller has
// begun a session.Reflinks, which holds back new opens. It fails with Busy if another session may be
// writing, and with NotSupported if the caller needs the exclusive lease.
//
// It never waits: the client has pinned the target's lease, which the source's holder may want.
func (c *Claim) HoldReflinkSource(ino proto.InodeID) (release func(), kind proto.Kind) {
	l, sessions := c.leases, c.leases.cfg.Sessions
	claim := &leases.Claim{Session: c.call.SessionID()}
	claim.Add(ino, leases.Share)
	var free, unsettled bool
	l.update(func(t *leases.Table) { free = t.Make(claim) })
	l.cfg.Store.Read(func(st *state.State) {
		_, growing := st.Growing(ino)
		unsettled = growing || l.InDoubt(st, ino)
	})
	absent := sessions.AbsentMayHold(footprint.Cached, ino) // before the opens, which a resuming session restores
	switch writers, _ := sessions.Writers(ino); {
	case absent || unsettled || sessions.HasWritable(c.call.Session, ino):
		kind = proto.NotSupported
	case writers:
		kind = proto.Busy
	case !free:
		kind = proto.NotSupported
	}
	return func() { l.update(func(t *leases.Table) { t.Release(claim) }) }, kind
}

// AnnounceReflink does what a reflink of the file has deferred, if anything. It recalls the
// session's own lease too.
func (c *Claim) AnnounceReflink(ctx context.Context, ino proto.InodeID) error {
	due := func() (due bool) {
		c.leases.cfg.Store.Read(func(st *state.State) { due = state.UnannouncedReflink(st, ino) })
		return due
	}
	if !due() {
		return nil
	}
	c.Release()
	writer := c.leases.NewClaim(&session.Call{Op: c.call.Op, Subject: c.call.Subject, PartOf: c.call.SessionID()})
	defer writer.Release()
	if err := writer.AdmitWrite(ctx, writer.Exists(ino)); err != nil || !due() {
		return err
	}
	return writer.announce(ino)
}
