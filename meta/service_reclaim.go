package meta

import (
	"context"
	"math"

	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

type recoveryServer struct {
	pb.UnimplementedRecoveryServer
	master *Master
}

// Reclaim lets a new session take over an inode from an expired one, unless another client has
// changed it (Stale). It may be repeated.
func (s recoveryServer) Reclaim(ctx context.Context, req *pb.ReclaimRequest) (*pb.ReclaimReply, error) {
	m, expired := s.master, proto.SessionID(req.Expired)
	r, err := m.enter(req.Caller, "reclaim", wire.InodeName(req.Inode)+" of "+wire.SessionName(expired))
	switch {
	case err != nil:
		return nil, err
	case r.Session == nil:
		return nil, r.Fail(proto.SessionExpired, "reclaiming needs a session")
	case len(req.Attempts) > session.MaxTombstones || len(req.Chunks) > wire.MaxCommitChunks || len(req.Names) > wire.MaxCommitChunks:
		return nil, r.Fail(proto.TooLarge, "too many attempts, chunks or names")
	case !m.sessions.GraceOver() || m.sessions.IsEnding(expired):
		m.leases.AwaitGrace()
		return nil, r.Fail(proto.Unavailable, "sessions are still resuming or ending; try again")
	}
	defer r.end()
	t := m.tombstones.Find(expired)
	switch {
	case t == nil || m.sessions.IsLive(expired):
		return nil, r.Fail(proto.Stale, "the master keeps nothing of that session; see its --reclaim-time")
	case req.Done:
		m.tombstones.Release(t)
	case req.Inode != 0:
		err = m.reclaimInode(ctx, r, t, req)
	}
	return &pb.ReclaimReply{Applied: t.Applied()}, err
}

func (m *Master) reclaimInode(ctx context.Context, r *request, t *session.Tombstone, req *pb.ReclaimRequest) error {
	ino, leased := proto.InodeID(req.Inode), r.Session.UsesLeases()
	m.chains.FenceIfSuspect(ino) // even if it is refused: frames of the expired session may be in flight
	var conflict string
	check := func(st *state.State) proto.Kind {
		if conflict = m.tombstones.Conflict(st, t, req); conflict != "" {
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
	case leased && !m.leases.Owns(r.Session.ID, [4]proto.InodeID{ino}):
		return r.Fail(proto.Stale, "the master cannot grant a lease on it")
	}
	locked, kind := m.locks.IsLocked(r.Session, ino)
	if locked && req.Locked {
		return r.Fail(proto.Stale, "another client has locked it")
	}
	if kind == proto.OK && req.Open && !m.sessions.HasOpen(r.Session, ino) {
		kind = m.sessions.AddOpen(&r.Call, ino, true, true)
	}
	if kind != proto.OK {
		return r.Fail(kind, "")
	}
	m.store.Read(func(st *state.State) {
		for _, id := range req.Chunks {
			if c, ok := st.Chunk(proto.ChunkID(id)); ok && !c.Committed {
				m.chains.AddWriter(c.ID, r.Session.ID)
			}
		}
	})
	return nil
}

// restoreWriter makes a session that resumes after a start of the master the writer of its files'
// uncommitted chunks, which tells them from those of sessions that never return.
func (m *Master) restoreWriter(one *session.Session) {
	files := m.leases.Exclusive(one)
	if !one.UsesLeases() {
		files = m.sessions.Writable(one)
	}
	for _, ino := range files {
		m.store.Read(func(st *state.State) {
			st.FileChunks(ino, 0, math.MaxInt, func(c state.Chunk) bool {
				if !c.Committed {
					m.chains.AddWriter(c.ID, one.ID)
				}
				return true
			})
		})
	}
}
