package meta

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/distrifs/distrifs/meta/leases"
	"github.com/distrifs/distrifs/meta/locks"
	"github.com/distrifs/distrifs/meta/registry"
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
	r, err := m.enter(req.Caller, "reclaim", inodeName(req.Inode)+" of "+sessionName(expired))
	switch {
	case err != nil:
		return nil, err
	case r.session == nil:
		return nil, r.fail(proto.SessionExpired, "reclaiming needs a session")
	case len(req.Attempts) > maxTombstones || len(req.Chunks) > maxCommit || len(req.Names) > maxCommit:
		return nil, r.fail(proto.TooLarge, "too many attempts, chunks or names")
	case !m.sessions.complete() || m.sessions.isEnding(expired):
		m.leases.awaited.Store(true)
		return nil, r.fail(proto.Unavailable, "sessions are still resuming or ending; try again")
	}
	defer m.leave(r)
	t := m.tombstones.find(expired)
	switch {
	case t == nil || m.sessions.lives(expired):
		return nil, r.fail(proto.Stale, "the master keeps nothing of that session; see its --reclaim-time")
	case req.Done:
		m.tombstones.release(t)
	case req.Inode != 0:
		err = m.reclaimInode(ctx, r, t, req)
	}
	return &pb.ReclaimReply{Applied: t.applied}, err
}

func (m *Master) reclaimInode(ctx context.Context, r *request, t *tombstone, req *pb.ReclaimRequest) error {
	ino, leased := proto.InodeID(req.Inode), r.session.leased.Load()
	m.writtenTo(ino) // even if it is refused: frames of the expired session may be in flight
	var conflict string
	check := func(st *state.State) proto.Kind {
		if conflict = m.reclaimConflict(st, t, req); conflict != "" {
			return proto.Stale
		}
		r.name(ino)
		return proto.OK
	}
	r.mustKnow = true
	err := m.await(ctx, r, check, func() bool {
		if leased {
			return m.leases.acquire(r, leases.Own)
		}
		return m.leases.admit(r, leases.Write)
	})
	switch {
	case conflict != "":
		return r.fail(proto.Stale, conflict)
	case err != nil:
		return err
	case leased && !m.leases.owns(r.session, ino):
		return r.fail(proto.Stale, "the master cannot grant a lease on it")
	}
	kind := m.locks.use(r.session, func(table *locks.Table) proto.Kind {
		if req.Locked && table.Knows(ino) {
			conflict = "another client has locked it"
			return proto.Stale
		}
		return proto.OK
	})
	if kind == proto.OK && req.Open && !m.sessions.has(r.session, ino) {
		kind = m.sessions.opened(r, ino, true, true)
	}
	if kind != proto.OK {
		return r.fail(kind, conflict)
	}
	m.machine.read(func(st *state.State) {
		for _, id := range req.Chunks {
			if c, ok := st.Chunk(proto.ChunkID(id)); ok && !c.Committed {
				m.writers.assigned(c.ID, r.session.id, 0)
			}
		}
	})
	return nil
}

// reclaimConflict says why an inode cannot be reclaimed, or returns "".
func (m *Master) reclaimConflict(st *state.State, t *tombstone, req *pb.ReclaimRequest) string {
	ino := proto.InodeID(req.Inode)
	attr, kind := st.Attr(ino)
	switch {
	case kind != proto.OK:
		return "it was removed"
	case m.tombstones.superseded(t, ino, req.Attempts):
		return "another client may have written to it"
	case req.CommitMtime != 0 && attr.Change == req.Change+1 && attr.Mtime.Sec*1e9+int64(attr.Mtime.Nsec) == req.CommitMtime:
		// The one change that the client does not know of is its own commit.
	case !m.tombstones.unchanged(attr, cmp.Or(t.files[ino], req.Change)) && !namesFree(st, attr, req.Names):
		return "another client has changed it"
	}
	for _, id := range req.Chunks {
		if c, ok := st.Chunk(proto.ChunkID(id)); !ok || c.Inode != ino {
			return "a chunk that was written to no longer belongs to it"
		}
	}
	return ""
}

// namesFree reports whether there are names, and all can be added to the directory.
func namesFree(st *state.State, dir state.Attr, names [][]byte) bool {
	for _, name := range names {
		if _, kind := st.Lookup(dir.Inode, name, state.Cred{}); kind != proto.NotFound {
			return false
		}
	}
	return len(names) > 0 && dir.Nlink > 0
}

// restoreWriter makes a session that resumes after a start of the master the writer of its files'
// uncommitted chunks, which tells them from those of sessions that never return.
func (m *Master) restoreWriter(one *session) {
	files := m.leases.exclusive(one)
	if !one.leased.Load() {
		files = m.sessions.written(one)
	}
	for _, ino := range files {
		m.machine.read(func(st *state.State) {
			st.FileChunks(ino, 0, math.MaxInt, func(c state.Chunk) bool {
				if !c.Committed {
					m.writers.assigned(c.ID, one.id, 0)
				}
				return true
			})
		})
	}
}

// retainsReserved reports whether an expired session may have made a file of a reserved inode.
func (m *Master) retainsReserved(st *state.State, ino proto.InodeID) bool {
	if !st.Reserved(ino) {
		return false
	}
	attr, _ := st.Attr(ino)
	return m.tombstones.retains(ino, attr.Btime.Sec <= m.started.Unix())
}

// retainsChunk reports whether an uncommitted chunk is kept for an expired session. Decommissioning
// does not wait for a client that may never return.
func (m *Master) retainsChunk(c state.Chunk) bool {
	return m.tombstones.retains(c.Inode, !m.writers.known(c.ID)) &&
		!slices.ContainsFunc(m.members(c), func(member registry.Member) bool { return member.Leaving && !member.Holds.Slow })
}
