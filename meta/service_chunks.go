package meta

import (
	"context"
	"fmt"
	"math"

	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The calls about chunks. A location always names the whole logged chain in write
// order. A member without a good replica at present has no address: nobody reads
// there, and a writer, who needs them all, reports the chain as failed and gets one
// that works.

// Bounds of the requests.
const (
	maxLocations = 1024
	maxAssign    = 64
)

// fresh is the location of a chunk that was just made for who is answered.
func (m *Master) fresh(c state.Chunk) *pb.ChunkLocation {
	location := m.chains.Locate(c)
	location.Fresh = true
	return location
}

// locations are those of a file's chunks at first <= index < first+count. Chain and
// standing of a chunk are read at one moment.
func (m *Master) locations(st *state.State, ino proto.InodeID, first uint64, count int) (list []*pb.ChunkLocation, kind proto.Kind) {
	kind = st.FileChunks(ino, first, count, func(c state.Chunk) bool {
		list = append(list, m.chains.Locate(c))
		return true
	})
	return list, kind
}

// locationsOverHoles are those of the first count chunks from an index on.
func (m *Master) locationsOverHoles(st *state.State, ino proto.InodeID, first uint64, count int) (list []*pb.ChunkLocation, kind proto.Kind) {
	kind = st.FileChunks(ino, first, math.MaxInt, func(c state.Chunk) bool {
		list = append(list, m.chains.Locate(c))
		return len(list) < count
	})
	return list, kind
}

// GetChunkLocation tells where chunks of a file are.
func (m *Master) GetChunkLocation(ctx context.Context, req *pb.GetChunkLocationRequest) (*pb.ChunkLocations, error) {
	r, err := m.enter(req.Caller, "locate chunks of", wire.InodeName(req.Inode))
	if err != nil {
		return nil, err
	}
	if req.Count == 0 || req.Count > maxLocations {
		return nil, r.Fail(proto.Invalid, "count is 1 to 1024")
	}
	find := m.locations
	if req.OverHoles {
		find = m.locationsOverHoles
	}
	defer r.end()
	reply, ino := &pb.ChunkLocations{}, proto.InodeID(req.Inode)
	err = r.AdmitRead(ctx, func(st *state.State) (kind proto.Kind) {
		r.Cover(ino)
		reply.Chunks, kind = find(st, ino, req.First, int(req.Count))
		return kind
	})
	reply.Grants = r.Grants
	return reply, err
}

// mayWrite is the check before a file's chunks are changed: the session has it open
// for writing, or the caller may write to it.
func (m *Master) mayWrite(st *state.State, r *request, ino proto.InodeID) proto.Kind {
	attr, kind := st.Attr(ino)
	switch {
	case kind != proto.OK:
		return kind
	case attr.Mode&typeMask != regular:
		return proto.Invalid
	case m.sessions.HasWritable(r.Session, ino):
		return proto.OK
	}
	return st.Access(ino, r.Cred, 2)
}

// AssignChunk gives a file chunks to write to. One that is there already is the answer,
// unless it is shared.
func (m *Master) AssignChunk(ctx context.Context, req *pb.AssignChunkRequest) (*pb.ChunkLocations, error) {
	r, err := m.enterChange(ctx, req.Caller, "assign chunks to", wire.InodeName(req.Inode))
	if err != nil {
		return nil, err
	}
	defer r.end()
	ino, count := proto.InodeID(req.Inode), int(req.Count)
	if count == 0 || count > maxAssign {
		return nil, r.Fail(proto.Invalid, "count is 1 to 64")
	}
	if last := m.cluster.LastChunk(); req.First > last || uint64(count)-1 > last-req.First {
		return nil, r.Fail(proto.FileTooBig, "")
	}
	r.NeedLength = true
	count, err = m.unshareFirst(ctx, r, ino, req.First, count)
	if err != nil {
		return nil, err
	}
	if err := r.AdmitWrite(ctx, r.Exists(ino)); err != nil {
		return nil, err
	}
	there, err := m.assigned(r, ino, req.First, count)
	if err != nil {
		return nil, err
	}
	if len(there) < count {
		var chains [][]proto.NodeID
		err := m.collector.WithReclaim(ctx, func() (err error) {
			chains, err = m.chainsFor(there, req.First, count)
			return err
		})
		if err != nil {
			return nil, r.Wrap(err)
		}
		c := &state.AssignChunks{Header: m.sessions.Header(&r.Call), Inode: ino, First: req.First, Chains: chains}
		if _, err := m.change(ctx, r, c, r.Exists(ino)); err != nil {
			return nil, err
		}
	}
	reply, kind := &pb.ChunkLocations{}, proto.OK
	r.Grant(func(st *state.State) {
		r.Cover(ino)
		reply.Chunks, kind = m.locations(st, ino, req.First, count)
	})
	for _, chunk := range reply.Chunks {
		_, old := there[chunk.Index]
		chunk.Fresh = !old
	}
	reply.Grants = r.Grants
	return reply, r.Fail(kind, "")
}

// unshareFirst sees to it that the first chunk of a range is not shared, and gives how
// many from there on are not. Shared ones are cloned one by one, when they are written to.
func (m *Master) unshareFirst(ctx context.Context, r *request, ino proto.InodeID, first uint64, count int) (int, error) {
	for {
		shared, kind := m.sharedFrom(r, ino, first, count)
		switch {
		case kind != proto.OK:
			return 0, r.Fail(kind, "")
		case !shared.Shared():
			return count, nil
		case shared.Index > first:
			return int(shared.Index - first), nil
		}
		if err := m.unshare(ctx, r, ino, first, shared.ID); err != nil {
			return 0, err
		}
		count = 1
	}
}

// sharedFrom finds the first shared chunk of a range, if the caller may write to it.
func (m *Master) sharedFrom(r *request, ino proto.InodeID, first uint64, count int) (found state.Chunk, kind proto.Kind) {
	m.store.Read(func(st *state.State) {
		if kind = m.mayWrite(st, r, ino); kind != proto.OK {
			return
		}
		kind = st.FileChunks(ino, first, count, func(c state.Chunk) bool {
			if c.Shared() {
				found = c
			}
			return !c.Shared()
		})
	})
	return found, kind
}

// unshare replaces a reflinked chunk by a writable copy. It uses a claim of its own, because the
// copy may outlast the request.
func (m *Master) unshare(ctx context.Context, r *request, ino proto.InodeID, index uint64, shared proto.ChunkID) error {
	ctx, cancel := context.WithTimeout(ctx, chain.RequestTimeout)
	defer cancel()
	claim := m.leases.NewClaim(&r.Call)
	if err := claim.AdmitWrite(ctx, claim.Exists(ino)); err != nil {
		claim.Release()
		return err
	}
	return r.Wrap(m.chains.Unshare(ctx, m.sessions.Header(&r.Call).Cred, ino, index, shared, claim.Release))
}

// assigned gives the chains that are there already, by index, and makes the caller a
// writer of those chunks. What a dead writer left is dropped and not there.
func (m *Master) assigned(r *request, ino proto.InodeID, first uint64, count int) (map[uint64][]proto.NodeID, error) {
	there := map[uint64][]proto.NodeID{}
	drop := &state.DropAssigned{Inode: ino}
	var kind proto.Kind
	m.store.Read(func(st *state.State) {
		if kind = m.mayWrite(st, r, ino); kind != proto.OK {
			return
		}
		kind = st.FileChunks(ino, first, count, func(c state.Chunk) bool {
			switch {
			case c.Committed:
				there[c.Index] = c.Chain
			case m.chains.Abandoned(c.ID):
				drop.Chunks = append(drop.Chunks, c.ID)
			default:
				m.chains.AddWriter(c.ID, r.Session.ID)
				there[c.Index] = c.Chain
			}
			return true
		})
	})
	if kind != proto.OK {
		return nil, r.Fail(kind, "")
	}
	if len(drop.Chunks) > 0 {
		if _, err := m.store.Propose(drop); err != nil {
			return nil, r.Wrap(err)
		}
	}
	return there, nil
}

// chainsFor places the chunks that are not there yet.
func (m *Master) chainsFor(there map[uint64][]proto.NodeID, first uint64, count int) ([][]proto.NodeID, error) {
	chains := make([][]proto.NodeID, count)
	for i := range chains {
		chain, ok := there[first+uint64(i)]
		if !ok {
			var err error
			if chain, err = m.nodes.Place(int(m.cluster.Replicas), int(m.cluster.MinReplicas)); err != nil {
				return nil, err
			}
		}
		chains[i] = chain
	}
	return chains, nil
}

// Commit makes written data part of the file.
func (m *Master) Commit(ctx context.Context, req *pb.CommitRequest) (*pb.AttrReply, error) {
	r, err := m.enterChange(ctx, req.Caller, "commit", wire.InodeName(req.Inode))
	if err != nil {
		return nil, err
	}
	defer r.end()
	c := &state.Commit{Header: m.sessions.Header(&r.Call), Inode: proto.InodeID(req.Inode), Size: req.Size}
	if kind := wire.FillCommit(c, req.Chunks, req.Mtime); kind != proto.OK {
		return nil, r.Fail(kind, "")
	}
	r.NeedLength = true
	result, err := m.change(ctx, r, c, func(st *state.State) proto.Kind {
		r.Cover(c.Inode)
		return m.mayWrite(st, r, c.Inode)
	})
	if err != nil {
		return nil, err
	}
	return m.changed(r, c.Inode, result.Attr), nil
}

// ReportChainFailure gives a writer a working chain, at a higher version, in place of one that
// failed. Errors: TooFewReplicas or Unavailable if it may succeed later; NoSpace; IO if the data is
// lost; NotFound if the chunk is gone.
func (m *Master) ReportChainFailure(ctx context.Context, req *pb.ReportChainFailureRequest) (*pb.ChunkLocation, error) {
	r, err := m.enter(req.Caller, "replace chain of", fmt.Sprintf("chunk %v version %d", proto.ChunkID(req.Chunk), req.Version))
	if err != nil {
		return nil, err
	}
	if r.Session == nil {
		return nil, r.Fail(proto.SessionExpired, "a report needs a session")
	}
	location, err := m.chains.ReportFailure(ctx, req, r.Session.Client, func(st *state.State, ino proto.InodeID) proto.Kind {
		return m.mayWrite(st, r, ino)
	})
	return location, r.Wrap(err)
}

// ReportCorrupt takes a replica out of service whose bytes did not match.
func (m *Master) ReportCorrupt(_ context.Context, req *pb.ReportCorruptRequest) (*pb.ReportCorruptReply, error) {
	r, err := m.enter(req.Caller, "report corrupt replica of", fmt.Sprintf("chunk %v", proto.ChunkID(req.Chunk)))
	if err != nil {
		return nil, err
	}
	if r.Session == nil {
		return nil, r.Fail(proto.SessionExpired, "a report needs a session")
	}
	m.store.Read(func(st *state.State) {
		c, ok := st.Chunk(proto.ChunkID(req.Chunk))
		if ok && c.Version == proto.Version(req.Version) && m.nodes.Accuse(c, proto.NodeID(req.Node)) {
			m.log.Warn("corrupt replica reported", "chunk", c.ID, "version", c.Version, "node", req.Node, "by", r.Session.Client, "reason", req.Reason)
			m.wakeRepair() // L13
		}
	})
	return &pb.ReportCorruptReply{}, nil
}
