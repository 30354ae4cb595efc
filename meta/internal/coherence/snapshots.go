package coherence

import (
	"context"
	"slices"
	"time"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/leases"
	"github.com/distrifs/distrifs/proto"
)

// The inodes of a snapshot never change, so their leases are recalled only when it is deleted. A
// lease on a proto.SnapshotDir is recalled when a snapshot appears in it or is deleted.

// leasable runs inside store.Read. Without a lease, every lookup and open goes to the master.
func (c *Claim) leasable(ino proto.InodeID) bool { return !c.st.Guarded(ino) }

// revokePoll is how often RevokeSnapshot looks whether the recalls have been answered.
const revokePoll = 5 * time.Millisecond

// refuseSnapshots turns the result of a writer's check into ReadOnly if it covers an inode of a
// snapshot. As on a read-only mount, a name that is taken is reported first.
func (c *Claim) refuseSnapshots(kind proto.Kind) proto.Kind {
	if !c.changesSnapshotDir && kind != proto.Exists && kind != proto.Stale && slices.ContainsFunc(c.covered(), proto.InodeID.InSnapshot) {
		return proto.ReadOnly
	}
	return kind
}

// RevokeSnapshotDir is Revoke for the proto.SnapshotDir of a volume, which need not exist.
func (l *Leases) RevokeSnapshotDir(ctx context.Context, volume uint32) (release func(), err error) {
	ino := proto.SnapshotDirInode(volume)
	c := l.NewClaim(&session.Call{Op: "change", Subject: wire.InodeName(ino)})
	c.ignoresDoubt, c.changesSnapshotDir = true, true
	if err := c.AdmitWrite(ctx, func(*state.State) proto.Kind { c.Cover(ino); return proto.OK }); err != nil {
		c.Release()
		return nil, err
	}
	return c.Release, nil
}

// RevokeSnapshot waits until no client has a lease in a snapshot, or one that covers its name. Its
// deletion must be logged, so that none is granted any more.
func (l *Leases) RevokeSnapshot(ctx context.Context, id proto.SnapshotID) error {
	const op = "recall the leases in a snapshot"
	if l.disabled() {
		return nil
	}
	for page, more := 0, true; more; page++ {
		l.update(func(t *leases.Table) { more = t.RecallSnapshot(id, page) })
	}
	unreleased := proto.E(proto.Unavailable, op, "", "some clients have not released their leases; try again")
	var info *state.SnapshotInfo
	if l.cfg.Store.Read(func(st *state.State) { info, _ = st.SnapshotByID(id) }); info != nil {
		release, err := l.RevokeSnapshotDir(ctx, info.Volume)
		if err != nil {
			return unreleased
		}
		release()
	}
	poll := time.NewTicker(revokePoll)
	defer poll.Stop()
	for {
		l.mu.Lock()
		held := l.table.HeldIn(id)
		l.mu.Unlock()
		if l.cfg.Sessions.AwaitAbsentIf((*footprint.Footprint).CoversSnapshots) == nil && !held {
			return nil
		}
		select {
		case <-poll.C:
		case <-l.cfg.Stopping:
			return wire.Stopping(op)
		case <-ctx.Done():
			return unreleased
		}
	}
}
