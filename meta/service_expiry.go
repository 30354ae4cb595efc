package meta

import (
	"context"
	"syscall"
	"time"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// endReason says why a session ends, and how long it must have been silent for that.
type endReason struct {
	text      string
	idle      time.Duration // without any call
	unrenewed time.Duration // without an answered keepalive
}

// goodbye is the only end that is not an expiry: the client has flushed and closed its session, or
// has never learned of it.
var goodbye = endReason{text: "goodbye"}

// expireSessions ends the sessions that have timed out, or whose leases have run out while others
// wait for them.
func (s *sessionService) expireSessions(ctx context.Context) {
	syncx.Every(ctx, min(time.Second, s.cfg.SessionTimeout/4), nil, func() {
		limit := s.timeouts.Current()
		for _, client := range s.sessions.Idle(limit.Session) {
			s.endSession(client, endReason{text: "silent", idle: limit.Session})
		}
		if s.hardToReach() { // so others wait longer
			limit.Lease = limit.Session
		}
		s.endEvicted(limit)
		overdue := limit.Lease
		if s.cfg.LeaseTime == 0 { // the holders of inherited leases now send keepalives less often
			overdue = limit.Session
		}
		for _, client := range s.leases.Overdue() {
			s.endSession(client, endReason{text: "others wait for its leases", unrenewed: overdue})
		}
		for _, client := range s.quotas.Overdue(overdue) {
			s.endSession(client, endReason{text: "others wait for its share of a quota", unrenewed: overdue})
		}
		for _, client := range s.overdueLockHolders(overdue) {
			s.endSession(client, endReason{text: "it has locked a volume", unrenewed: overdue})
		}
		for _, client := range s.leases.Awaited() {
			s.endSession(client, endReason{text: "absent since the master started", unrenewed: limit.Lease})
		}
		if err := s.sessions.LogSilence(); err != nil {
			s.cfg.Logger.Debug("could not log the silence of absent sessions", "error", err)
		}
		s.tombstones.Prune(s.ages(), s.cfg.ReclaimTime, s.chains.AllFenced)
	})
}

// endSession ends a session unless it has been heard from meanwhile. The order matters:
//
//  1. Its calls are refused, and its submitted write-back is applied while its leases still stand.
//  2. Its end is logged. If its leases and locks were freed first, the next term could revive the
//     session after others have used them.
//  3. After an expiry, the chunks that it may still write to are queued for fencing, which hides
//     their locations before any other client is granted the files.
//  4. Its leases and locks are freed, and the grace period may end.
//
// It returns false if step 2 fails.
func (s *sessionService) endSession(client *session.Session, why endReason) bool {
	writable, absent := s.sessions.Writable(client), s.sessions.AbsentWriter(client)
	if !s.sessions.Remove(client, why.idle, why.unrenewed) {
		return true
	}
	s.writeback.Drain(client, why != goodbye)
	var err error
	if why == goodbye {
		_, err = s.store.Propose(&state.EndSession{Session: client.ID, Now: store.Time(s.cfg.Now())})
	} else {
		changeable := writable
		if client.UsesLeases() {
			changeable = s.leases.Exclusive(client)
		}
		err = s.tombstones.LogExpiry(client, changeable, absent != nil)
		s.fenceWrites(writable, absent)
	}
	if err != nil { // the log has failed or is closing
		s.cfg.Logger.Warn("could not log the end of a session", "session", client.ID, "error", err)
		return false
	}
	if why != goodbye {
		s.fenceWrites(s.leases.Exclusive(client), nil)
		s.leases.ForgetChanges() // it may have overwritten data without a commit
	}
	s.leases.EndSession(client)
	s.locks.EndSession(client)
	s.quotas.EndSession(client.ID)
	s.footprints.EndSession(client)
	s.sessions.Finish(client)
	s.checkGrace()
	if why == goodbye {
		event.Routine(s.cfg.Logger, "session ended", "session", client.ID, "client", client.Client, "why", why.text)
	} else {
		event.SessionLost(s.cfg.Logger, client.ID, client.Client, why.text)
	}
	return true
}

// fenceWrites queues new versions for the chunks of an expired session's files. The files of an
// absent session are unknown, so every file that others write to is suspect.
func (s *sessionService) fenceWrites(files []proto.InodeID, absent *footprint.Footprint) {
	for _, ino := range files {
		s.chains.FenceFile(ino)
	}
	if absent != nil {
		s.chains.SuspectAllFiles(*absent)
		for _, ino := range s.sessions.AllWritable() {
			s.chains.FenceIfSuspect(ino)
		}
	}
}

func (s *sessionService) Reclaim(ctx context.Context, r *request, req *pb.ReclaimRequest) (*pb.ReclaimReply, error) {
	expired := proto.SessionID(req.Expired)
	switch {
	case len(req.Attempts) > session.MaxAttempts || max(len(req.Chunks), len(req.Names)) > wire.MaxCommitChunks:
		return nil, r.Fail(proto.TooLarge, "too many attempts, chunks or names")
	case s.sessions.AwaitSession(expired): // its tombstone may still appear
		return nil, r.Fail(proto.Unavailable, "sessions are still resuming or ending; try again")
	}
	t := s.tombstones.Find(expired)
	var err error
	switch {
	case t == nil || s.sessions.IsLive(expired) || !r.Peer.MayUse(wire.SessionName(expired), t.Identity):
		return nil, r.Fail(proto.Stale, "the master keeps nothing of that session; see its --reclaim-time")
	case req.Done:
		s.tombstones.Release(t)
	case req.Inode != 0:
		if err = s.reclaimInode(ctx, r, t, req); err == nil {
			s.quotas.Reclaimed(r.Session.ID)
		}
	}
	return &pb.ReclaimReply{Applied: t.Applied}, err
}

func (s *sessionService) reclaimInode(ctx context.Context, r *request, t *session.Tombstone, req *pb.ReclaimRequest) error {
	ino, leased := proto.InodeID(req.Inode), r.Session.UsesLeases()
	s.chains.FenceIfSuspect(ino) // even if it is refused: frames of the expired session may be in flight
	var conflict string
	check := func(st *state.State) proto.Kind {
		if conflict = s.tombstones.Conflict(st, t, req); conflict == "" && !r.Peer.MayWrite(st, ino) {
			conflict = "only root may write to it"
		}
		if conflict != "" {
			return proto.Stale
		}
		r.Cover(ino)
		return proto.OK
	}
	r.NeedLength = true
	var err error
	if leased {
		err = r.Acquire(ctx, true, check)
	} else {
		err = r.AdmitWrite(ctx, check)
	}
	switch {
	case conflict != "":
		return r.Fail(proto.Stale, conflict)
	case err != nil:
		return err
	case leased && !s.leases.Owns(r.Session.ID, [4]proto.InodeID{ino}):
		if s.leases.AtLimit(r.Session.ID) { // waiting would not help: a recovery keeps what it has reclaimed
			return r.Fail(proto.Stale, "the master cannot grant a lease on it")
		}
		return r.Fail(proto.Unavailable, "the master grants no lease on it at present; try again")
	}
	locked, kind := false, proto.OK
	if req.Locked {
		locked, kind = s.locks.IsLocked(r.Session, ino)
	} else if r.Session.Ended() {
		kind = proto.SessionExpired
	}
	if locked {
		return r.Fail(proto.Stale, "another client has locked it")
	}
	if kind == proto.OK && req.Open && !s.sessions.HasOpen(r.Session, ino) {
		kind = s.sessions.AddOpen(&r.Call, ino, syscall.O_WRONLY, true)
	}
	if kind != proto.OK {
		return r.Fail(kind, "")
	}
	if req.Open { // it has data to write
		if err := r.OutdateOffers(ino, true); err != nil {
			return err
		}
	}
	if leased { // it commits before it returns the lease, and a recall would only wait for that
		r.Give(footprint.Written, req.Inode)
		s.tombstones.Settle(r.Session, ino)
	}
	s.store.Read(func(st *state.State) {
		for _, id := range req.Chunks {
			if c, ok := st.Chunk(proto.ChunkID(id)); ok && !c.Committed {
				s.chains.AddWriter(c.ID, r.Session.ID)
			}
		}
	})
	return nil
}
