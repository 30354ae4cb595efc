package coherence

import (
	"context"

	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// A session that has a file open for writing and leased exclusively can overwrite and sync it
// without telling the master. While an expired session may reclaim the file, or a disk cache may hold
// it (offers.go), a session gets that far only by asking for the lease in order to write, and the
// master logs that write first. An open alone must not be logged, because it would discard the
// expired session's work for no reason.

// Tombstones tells which files expired sessions may reclaim. It is called inside store.Read.
type Tombstones interface {
	Inherited() bool
	Reclaimable(*state.State, proto.InodeID) bool
}

// mustAnnounce reports whether somebody relies on a file's change counter to reveal the next write.
func (l *Leases) mustAnnounce(st *state.State, ino proto.InodeID) bool {
	return l.cfg.Tombstones.Reclaimable(st, ino) || l.mayBeCached(st, ino)
}

// MustAsk reports whether the session must not have an exclusive lease that it did not ask for.
func (c *Claim) MustAsk(st *state.State, ino proto.InodeID) bool {
	return c.leases.mustAnnounce(st, ino) && c.leases.cfg.Sessions.HasWritable(c.call.Session, ino)
}

// announce logs the write that the request prepares.
func (c *Claim) announce(ino proto.InodeID) error {
	_, err := c.leases.cfg.Store.Propose(&state.AnnounceWrite{Inode: ino})
	return c.call.Wrap(err)
}

// DowngradeIfMustAsk makes the session share a file that it has open for writing, if it has to ask
// before it writes. Call it after an open is counted, and after a lock is granted: a session without
// leases may have expired while this one held the exclusive lease.
func (c *Claim) DowngradeIfMustAsk(ctx context.Context, ino proto.InodeID) error {
	var downgrade bool
	c.leases.cfg.Store.Read(func(st *state.State) {
		if c.MustAsk(st, ino) {
			downgrade, _ = c.leases.exclusiveHolder(c.call.SessionID(), ino)
		}
	})
	if !downgrade {
		return nil
	}
	c.Release()
	reader := c.leases.NewClaim(&session.Call{Op: c.call.Op, Subject: c.call.Subject})
	defer reader.Release()
	return reader.AdmitRead(ctx, reader.Exists(ino))
}
