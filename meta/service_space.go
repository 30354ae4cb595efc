package meta

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/meta/internal/quota"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func (s *dataService) StatFS(ctx context.Context, r *request, req *pb.StatFSRequest) (*pb.StatFSReply, error) {
	s.collector.Settle(ctx)
	var stats state.Stats
	var policy proto.Policy
	var kept uint64 // by rewrites, which give it up to any write that needs it
	err := r.AdmitRead(ctx, func(st *state.State) proto.Kind {
		stats, kept = st.Stats(), state.UnsyncedOf(st).KeptBytes()
		policy, _ = st.PolicyOf(cmp.Or(proto.InodeID(req.Inode), r.Peer.Root()))
		return proto.OK
	})
	if err != nil {
		return nil, err
	}
	capacity := s.capacity.Update()
	if policy != s.capacity.Default() {
		capacity = s.nodes.Capacity(policy)
	}
	if capacity.Starting {
		return nil, r.Fail(proto.Unavailable, "the master has just started and has heard from too few chunkservers")
	}
	kept = min(kept, capacity.TotalBytes-capacity.FreeBytes)
	inodes := stats.Named() + stats.Directories + stats.Others
	reply := &pb.StatFSReply{
		TotalBytes: capacity.TotalBytes, FreeBytes: capacity.FreeBytes + kept,
		Inodes: inodes, FreeInodes: freeInodes(inodes, capacity.FreeChunks),
	}
	s.store.Read(func(st *state.State) { quota.LimitStatFS(st, cmp.Or(proto.InodeID(req.Inode), r.Peer.Root()), reply) })
	if policy.Coded() { // all of a file may be written before any is encoded
		capacity = s.nodes.Capacity(policy.Replicated())
	}
	reply.UnavailableBytes = max(reply.UnavailableBytes, reply.FreeBytes-min(reply.FreeBytes, capacity.AvailableBytes+kept))
	return reply, nil
}

func (s *dataService) Fallocate(ctx context.Context, r *request, req *pb.FallocateRequest) (*pb.AttrReply, error) {
	switch {
	case req.Length == 0:
		return nil, r.Fail(proto.Invalid, "the range is empty")
	case req.Offset > state.MaxFileSize || req.Length > state.MaxFileSize-req.Offset:
		return nil, r.Fail(proto.FileTooBig, "")
	}
	c := &state.Fallocate{Header: s.header(r), Inode: proto.InodeID(req.Inode), Size: req.Size}
	if req.Hole {
		c.Offset, c.Length = req.Offset, req.Length
		// Another client with the file open may have written past its end and not committed yet.
		c.Tail = s.sessions.IsOpenOnlyBy(r.Session, c.Inode)
	}
	if !req.Hole || req.Counted {
		c.Allocated = blockset.Covering(req.Offset, req.Offset+req.Length)
	}
	r.NeedLength = true
	r.patchBlockMap(req.KnowsBlockMap, c.Blocks())
	if !req.Hole {
		return s.reserve(ctx, r, req, c)
	}
	reply, err := s.mutateInode(ctx, r, c.Inode, c, func(st *state.State) proto.Kind {
		r.Cover(c.Inode)
		return s.mayWrite(st, r, c.Inode)
	})
	if err == nil {
		s.chains.Release(ctx, c.Inode, blockset.Within(req.Offset, req.Offset+req.Length))
	}
	return reply, err
}

// checkFree checks that so many more bytes of a file can be placed. With NoSpace, short is what the
// trash would have to give up. No amount is sure to help a file with a label of its own.
func (s *dataService) checkFree(st *state.State, ino proto.InodeID, missing uint64) (short uint64, kind proto.Kind) {
	policy, _ := st.PolicyOf(ino)
	capacity := s.nodes.Capacity(policy.Replicated())
	switch {
	case missing <= capacity.FreeBytes && missing/s.cluster.ChunkSize <= capacity.FreeChunks:
		return 0, proto.OK
	case capacity.Degraded || s.nodes.Awaits(nil):
		return 0, proto.TooFewReplicas
	case missing <= capacity.FreeBytes || policy.Label != st.DefaultPolicy().Label || policy.ColdLabel != st.DefaultPolicy().ColdLabel:
		return math.MaxUint64, proto.NoSpace
	}
	return missing - capacity.FreeBytes, proto.NoSpace
}

// addBlockMap completes the attributes in a reply that grants the file's exclusive lease, so that
// the holder can tell what its writes add to st_blocks without asking. attr may be nil.
func (s *requests) addBlockMap(r *request, attr *pb.Attr) {
	s.readBlockMap(r, attr, func(st *state.State, ino proto.InodeID) { attr.BlockMap = st.BlockMap(ino) })
}

// patchBlockMap has the reply to a mutation carry only the changed part of the block map, if the
// caller knows the rest.
func (r *request) patchBlockMap(callerKnows bool, changed blockset.Run) {
	if callerKnows {
		r.changedBlocks = &changed
	}
}

// addBlockMapPatch is addBlockMap for a caller that lacks only the changed blocks.
func (s *requests) addBlockMapPatch(r *request, reply *pb.AttrReply, changed blockset.Run) {
	s.readBlockMap(r, reply.Attr, func(st *state.State, ino proto.InodeID) {
		reply.BlockMapPatch = &pb.BlockMapPatch{Start: changed.Start, End: changed.End, Blocks: st.BlocksWithin(ino, changed).Encode(nil)}
	})
}

// readBlockMap calls read if the caller needs the file's block map, and attr is still current.
func (s *requests) readBlockMap(r *request, attr *pb.Attr, read func(*state.State, proto.InodeID)) {
	if attr.GetUsedBlocks() == 0 || !slices.Contains(r.Grants.GetExclusive(), attr.Inode) {
		return
	}
	s.store.Read(func(st *state.State) {
		if ino := proto.InodeID(attr.Inode); changeOf(st, ino) == attr.Change {
			read(st, ino)
		}
	})
}
