package coherence

import (
	"context"
	"sync"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/leases"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A client's disk cache outlasts its leases, so nothing can recall it. With a lease, the master
// therefore offers a file to such a client: it promises that the data stays as it is for as long as
// the cache epoch and the file's change counter do. Package client/internal/diskcache has the whole
// argument. The master's part is two rules:
//
//   - A file is offered only while no session can write to it without asking.
//   - A session gets that ability only after a counter that may have been offered is out of date,
//     and the log says so.
//
// Offers are not logged. A term remembers the opposite, and may forget it.

// maxUnoffered bounds offers.unoffered. Forgetting a file costs one announcement.
const maxUnoffered = 1 << 20

type offers struct {
	mu sync.Mutex
	// unoffered holds files whose change counter has risen in this term since their last offer.
	unoffered map[proto.InodeID]struct{}
}

func (o *offers) outdate(ino proto.InodeID) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.unoffered == nil || len(o.unoffered) >= maxUnoffered {
		o.unoffered = map[proto.InodeID]struct{}{}
	}
	o.unoffered[ino] = struct{}{}
}

// Applied notes the files whose offers a command has outdated. It runs inside Apply, after a success.
func (l *Leases) Applied(st *state.State, effects *state.Effects) {
	switch {
	case st.CacheEpoch() == 0:
	case effects.AnnouncesWrite != 0:
		l.offers.outdate(effects.AnnouncesWrite)
	case effects.Commit != nil:
		l.offers.outdate(effects.Commit.Inode)
	}
}

// mayBeCached reports whether a disk cache may hold a file's data under its present counter.
func (l *Leases) mayBeCached(st *state.State, ino proto.InodeID) bool {
	if st.CacheEpoch() == 0 {
		return false
	}
	l.offers.mu.Lock()
	_, unoffered := l.offers.unoffered[ino]
	l.offers.mu.Unlock()
	if unoffered {
		return false
	}
	attr, _ := st.Attr(ino)
	return attr.Mode&posix.TypeMask == posix.TypeRegular && attr.Size > 0
}

// offer offers a file that has just been granted, or lists it as withheld. It needs Leases.mu.
func (c *Claim) offer(t *leases.Table, g *pb.Grants, ino proto.InodeID, writeShared bool) {
	s, epoch := c.call.Session, c.st.CacheEpoch()
	if epoch == 0 || c.NoOffers || !s.HasDiskCache() {
		return
	}
	g.CacheEpoch = epoch
	// A writer is counted before it calls mayBeCached. So under this lock, either the offer sees the
	// writer or the writer sees the offer.
	o := &c.leases.offers
	o.mu.Lock()
	defer o.mu.Unlock()
	// A write-shared file would be safe, but each offer would cost its writer an announcement.
	if writeShared || c.mayChangeUnasked(t, ino) {
		g.Withheld = append(g.Withheld, uint64(ino))
	} else {
		delete(o.unoffered, ino)
	}
}

// mayChangeUnasked reports whether the data of a file that the claim's session has a lease on can
// change without a further request.
func (c *Claim) mayChangeUnasked(t *leases.Table, ino proto.InodeID) bool {
	cfg, s := &c.leases.cfg, c.call.Session
	if ino.InSnapshot() {
		return false
	}
	if t.Holds(s.ID, ino) == leases.Exclusive && cfg.Sessions.HasWritable(s, ino) {
		return true
	}
	// A writer without leases passes through these states in this order, so it cannot slip between.
	if cfg.Sessions.AbsentMayHold(footprint.Written, ino) {
		return true
	}
	_, unleased := cfg.Sessions.Writers(ino)
	return unleased || cfg.Sessions.AnyEnding() || cfg.Fencing(ino)
}

// PrepareOffers gives the cluster a cache epoch if a session needs one. A term without leases ends
// the epoch instead, because files that are open already may then be written unannounced. Call it
// before the session is welcomed, and again now and then, because a restore ends the epoch.
func (l *Leases) PrepareOffers(s *session.Session) error {
	if l.granting() && !s.HasDiskCache() {
		return nil
	}
	var epoch uint64
	l.cfg.Store.Read(func(st *state.State) { epoch = st.CacheEpoch() })
	switch {
	case !l.granting() && epoch != 0:
		_, err := l.cfg.Store.Propose(&state.SetCacheEpoch{})
		return err
	case l.granting() && epoch == 0:
		return l.beginCacheEpoch()
	}
	return nil
}

// EmptyDiskCaches ends all offers so far. Holders of leases keep theirs while the lease lasts, as
// they keep their page cache.
func (l *Leases) EmptyDiskCaches() error {
	var epoch uint64
	if l.cfg.Store.Read(func(st *state.State) { epoch = st.CacheEpoch() }); epoch == 0 {
		return nil
	}
	return l.beginCacheEpoch()
}

func (l *Leases) beginCacheEpoch() error {
	_, err := l.cfg.Store.Propose(&state.SetCacheEpoch{Epoch: l.cfg.Random() | 1})
	return err
}

// OutdateOffers precedes writes that no Acquire announces: those of a session without leases, and
// reclaimed ones. The session must be counted as the file's writer, and the claim must keep all
// others out.
//
// A higher change counter would discard the work of an expired session. If there may be some, all
// disk caches are emptied instead.
func (c *Claim) OutdateOffers(ino proto.InodeID, reclaimed bool) error {
	l := c.leases
	var cached bool
	l.cfg.Store.Read(func(st *state.State) {
		cached, reclaimed = l.mayBeCached(st, ino), reclaimed || l.cfg.Tombstones.Reclaimable(st, ino)
	})
	switch {
	case !cached:
		return nil
	case !reclaimed:
		return c.announce(ino)
	}
	if err := l.beginCacheEpoch(); err != nil {
		return c.call.Wrap(err)
	}
	l.offers.outdate(ino)
	return nil
}

// AnnounceIfUnleased lets a session without leases write to a file that it has just opened for
// writing. It recalls the leases of others if they may have been offered the file.
func (c *Claim) AnnounceIfUnleased(ctx context.Context, ino proto.InodeID) error {
	l, s := c.leases, c.call.Session
	if s.UsesLeases() {
		return nil
	}
	var cached bool
	if l.cfg.Store.Read(func(st *state.State) { cached = l.mayBeCached(st, ino) }); !cached {
		return nil
	}
	c.Release()
	writer := l.NewClaim(&session.Call{Op: c.call.Op, Subject: c.call.Subject, PartOf: s.ID})
	defer writer.Release()
	if err := writer.AdmitWrite(ctx, writer.Exists(ino)); err != nil {
		return err
	}
	return writer.OutdateOffers(ino, false)
}
