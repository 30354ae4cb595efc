package meta

import (
	"context"
	"math"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Only the disks can reserve space, because chunks grow without the master. So fallocate assigns the
// chunks of its range and has their replicas allocate it, a few chunks per request. The file changes
// only at the end, when the new chunks are committed. Until then, releasing the blocks that do not
// count in its block map undoes everything; the reaper frees the empty chunks.

const (
	reserveStep  = 32   // chunks per request
	commitAtOnce = 4096 // chunks per log record
)

// reservation is a fallocate that reserves space, as far as one request takes it.
type reservation struct {
	*dataService
	r          *request
	ino        proto.InodeID
	blocks     blockset.Run
	first, end uint64 // indexes of its chunks
	last       *state.Fallocate
	tight      bool // the rest of it takes most of the space that is available
}

// reserve takes a fallocate one step further. After the last one it logs c.
func (s *dataService) reserve(ctx context.Context, r *request, req *pb.FallocateRequest, c *state.Fallocate) (*pb.AttrReply, error) {
	size := s.cluster.ChunkSize
	v := reservation{s, r, c.Inode, c.Allocated, req.Offset / size, (req.Offset+req.Length-1)/size + 1, c, false}
	var repeated bool
	if s.store.Read(func(st *state.State) { _, repeated = r.LoggedReply(st) }); !repeated {
		next, err := v.advance(ctx, v.first+min(req.ReservedChunks, v.end-v.first-1))
		if kind := proto.KindOf(err); kind == proto.NoSpace || kind == proto.QuotaExceeded {
			s.chains.Release(ctx, v.ino, v.blocks)
		}
		if err != nil {
			return nil, err
		}
		if next < v.end {
			return &pb.AttrReply{ReservedChunks: next - v.first}, nil
		}
	}
	return s.mutateInode(ctx, r, v.ino, c, v.mayChange)
}

// ReserveSpace is the part of a fallocate that the holder of an exclusive lease cannot do itself. It
// waits for no log record, and leaves reclaiming space and replacing a chain to Fallocate.
func (s *dataService) ReserveSpace(ctx context.Context, r *request, req *pb.ReserveSpaceRequest) (*pb.ReserveSpaceReply, error) {
	ino, id, size := proto.InodeID(req.Inode), proto.ChunkID(req.Chunk), s.cluster.ChunkSize
	var kind proto.Kind
	var marked bool
	s.store.Read(func(st *state.State) {
		c, live := st.Chunk(id)
		switch kind, marked = s.mayWrite(st, r, ino), st.Reserving(ino); {
		case kind != proto.OK:
		case !live || c.Inode != ino || c.Index != req.Offset/size:
			kind = proto.NotFound
		case req.Length == 0 || req.Length > size-req.Offset%size:
			kind = proto.Invalid
		default:
			_, kind = s.checkFree(st, ino, req.Length)
		}
	})
	if kind != proto.OK {
		return nil, r.Fail(kind, "")
	}
	if !s.leases.Owns(r.Session.ID, [4]proto.InodeID{ino}) {
		return nil, r.Fail(proto.Busy, "the session lacks an exclusive lease")
	}
	if !marked { // if a failover loses the mark, a truncation merely frees less
		if err := s.store.Submit(&state.MarkReserving{Inode: ino}, func(state.Result, error) {}); err != nil {
			return nil, r.Wrap(err)
		}
	}
	defer s.capacity.Withhold(req.Length)()
	blocks := blockset.Of(blockset.Covering(req.Offset%size, req.Offset%size+req.Length))
	if err := s.chains.TryReserve(ctx, id, blocks, req.Fresh); err != nil {
		return nil, r.Wrap(err)
	}
	return &pb.ReserveSpaceReply{}, nil
}

func (v *reservation) mayChange(st *state.State) proto.Kind {
	v.r.Cover(v.ino)
	return v.mayWrite(st, v.r, v.ino)
}

// advance reserves the chunks from an index on, and returns the index to continue at. At the end of
// the range it commits them all.
func (v *reservation) advance(ctx context.Context, from uint64) (next uint64, err error) {
	if err := v.admitCost(ctx, v.r, v.last); err != nil {
		return 0, err
	}
	if from == v.first {
		if err := v.begin(ctx); err != nil {
			return 0, err
		}
	}
	step, rest := uint64(reserveStep), v.end-from
	if v.tight = 2*rest > v.nodes.Capacity(v.policyOf(v.ino).Replicated()).AvailableBytes/v.cluster.ChunkSize; v.tight {
		step = min(step, (rest+3)/4) // replicas that race for the last space of a disk could all fail
	}
	count, err := v.unshareFirst(ctx, v.r, v.ino, from, int(min(step, rest)))
	if err != nil {
		return 0, err
	}
	if err := v.r.AdmitWrite(ctx, v.mayChange); err != nil {
		return 0, err
	}
	defer v.capacity.Withhold(min(uint64(count)*v.cluster.ChunkSize, (v.blocks.End-v.blocks.Start)*proto.BlockSize))()
	if err = v.assign(ctx, from, count); err == nil {
		err = v.allocate(ctx, from, count)
	}
	if next = from + uint64(count); err == nil && next == v.end {
		next, err = v.commit(from)
	}
	if proto.KindOf(err) == proto.NotFound {
		return 0, v.r.Fail(proto.Unavailable, "a chunk was replaced during the call; try again")
	}
	return next, err
}

// begin refuses a range that df has no room for, before it takes any space from other writers.
func (v *reservation) begin(ctx context.Context) error {
	var marked bool
	var short uint64
	err := v.collector.WithReclaimFor(ctx, &short, func() error {
		var kind proto.Kind
		v.store.Read(func(st *state.State) {
			if kind, marked = v.mayWrite(st, v.r, v.ino), st.Reserving(v.ino); kind == proto.OK {
				short, kind = v.checkFree(st, v.ino, v.missing(st)*proto.BlockSize)
			}
		})
		if kind == proto.NoSpace {
			v.chains.Release(ctx, v.ino, v.blocks) // what an interrupted attempt has left
		}
		return v.r.Fail(kind, "")
	})
	if err != nil || marked {
		return err
	}
	_, err = v.store.Propose(&state.MarkReserving{Inode: v.ino})
	return v.r.Wrap(err)
}

// missing counts the blocks of the range that the file does not hold, or has to copy.
func (v *reservation) missing(st *state.State) (blocks uint64) {
	counted := st.BlocksWithin(v.ino, v.blocks)
	blocks = v.blocks.End - v.blocks.Start
	v.eachChunk(st, v.first, v.end, func(c state.Chunk) bool {
		if c.Committed && !c.Shared() {
			blocks -= counted.Inside(v.cluster.ChunkBlocks(c.Index)).Count()
		}
		return true
	})
	return blocks
}

func (v *reservation) eachChunk(st *state.State, first, end uint64, fn func(state.Chunk) bool) {
	st.FileChunks(v.ino, first, math.MaxInt, func(c state.Chunk) bool { return c.Index < end && fn(c) })
}

// header is that of a command that is not the request's result, and so leaves its slot alone.
func (v *reservation) header() state.Header {
	h := v.dataService.header(v.r)
	h.Origin.Sequence = 0
	return h
}

func (v *reservation) assign(ctx context.Context, from uint64, count int) error {
	existing, err := v.joinExisting(v.r, v.ino, from, count)
	if err != nil || len(existing) == count {
		return err
	}
	if v.tight {
		existing = v.placeTightly(from, count, existing)
	}
	chains, err := v.placeMissing(ctx, v.ino, from, count, existing)
	if err == nil {
		_, err = v.store.Propose(&state.AssignChunks{Header: v.header(), Inode: v.ino, First: from, Chains: chains})
	}
	return v.r.Wrap(err)
}

// placeTightly returns the existing chains, and those for the other chunks that surely fit.
func (v *reservation) placeTightly(from uint64, count int, existing map[uint64][]proto.NodeID) map[uint64][]proto.NodeID {
	sizes, chains := make([]uint64, count), make([][]proto.NodeID, count)
	v.store.Read(func(st *state.State) {
		for i := range count {
			in := v.cluster.ChunkBlocks(from + uint64(i))
			sizes[i] = blockset.Of(v.blocks).Inside(in).Minus(st.BlocksWithin(v.ino, in)).Count() * proto.BlockSize
			chains[i] = existing[from+uint64(i)]
		}
	})
	v.nodes.PlaceAll(v.policyOf(v.ino), sizes, chains)
	placed := map[uint64][]proto.NodeID{}
	for i, chain := range chains {
		if chain != nil {
			placed[from+uint64(i)] = chain
		}
	}
	return placed
}

// allocate has the replicas of count chunks reserve their parts of the range.
func (v *reservation) allocate(ctx context.Context, from uint64, count int) error {
	var chunks []state.Chunk
	var added blockset.Set
	all := blockset.Of(v.blocks)
	v.store.Read(func(st *state.State) {
		added = all.Minus(st.BlocksWithin(v.ino, v.blocks))
		v.eachChunk(st, from, from+uint64(count), func(c state.Chunk) bool {
			chunks = append(chunks, c)
			return true
		})
	})
	if len(chunks) < count {
		return proto.NotFound
	}
	var group errgroup.Group
	for _, c := range chunks {
		in := v.cluster.ChunkBlocks(c.Index)
		group.Go(func() error { return v.chains.Reserve(ctx, c.ID, all.Moved(in, 0), added.Moved(in, 0)) })
	}
	return v.r.Wrap(group.Wait())
}

// commit makes the new chunks part of the file and returns the end of the range. If a chunk before
// step may have been dropped since an earlier request reserved it, it returns that index instead.
func (v *reservation) commit(step uint64) (next uint64, err error) {
	var assigned []state.Chunk
	next = v.first
	v.store.Read(func(st *state.State) {
		v.eachChunk(st, v.first, v.end, func(c state.Chunk) bool {
			intact := c.Committed || c.Index >= step || v.chains.HasWriter(c.ID) && !v.chains.Abandoned(c) && v.nodes.Exists(c)
			if c.Index != next || !intact {
				return false
			}
			if next++; !c.Committed {
				assigned = append(assigned, state.Chunk{ID: c.ID, Index: c.Index})
			}
			return true
		})
	})
	if next < v.end {
		return next, nil
	}
	for batch := range slices.Chunk(assigned, commitAtOnce) {
		span := blockset.Run{Start: v.cluster.ChunkBlocks(batch[0].Index).Start, End: v.cluster.ChunkBlocks(batch[len(batch)-1].Index).End}
		c := &state.Commit{Header: v.header(), Inode: v.ino, Exact: true, Written: blockset.Of(v.blocks).Inside(span)}
		c.Mtime = c.Now
		wire.FillSync(c, &pb.CommitSync{}, v.store.FeatureLevel) // or the whole file would count as synced
		for _, chunk := range batch {
			c.Chunks = append(c.Chunks, chunk.ID)
		}
		if _, err := v.store.Propose(c); err != nil {
			return 0, v.r.Wrap(err)
		}
		v.r.changedBlocks = nil // a patch covers a single change
	}
	return next, nil
}
