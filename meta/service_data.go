package meta

import (
	"cmp"
	"context"
	"log/slog"
	"math"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/datanode"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/fence"
	"github.com/distrifs/distrifs/meta/internal/gc"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// dataService maps files to chunks and manages their space.
type dataService struct {
	*requests
	*locator
	reflinks   *session.Reflinks
	fence      *fence.Fence
	collector  *gc.Collector
	capacity   *datanode.Capacity
	repairWake chan<- struct{}
	log        *slog.Logger
}

// Chunks in one request.
const (
	maxLocations = 1024
	maxAssign    = 64
)

// mayWrite is the check before a file's chunks change.
func (s *dataService) mayWrite(st *state.State, r *request, ino proto.InodeID) proto.Kind {
	kind := s.mayReplaceChain(st, r, ino)
	if kind == proto.OK && st.Flags(ino)&proto.Immutable != 0 {
		return proto.NotPermitted
	}
	return kind
}

// mayReplaceChain checks that the session has a file open for writing, or the caller has write permission.
// The file may have become immutable before its data was synced.
func (s *dataService) mayReplaceChain(st *state.State, r *request, ino proto.InodeID) proto.Kind {
	switch attr, kind := st.Attr(ino); {
	case kind != proto.OK:
		return kind
	case !isRegular(&attr):
		return proto.Invalid
	case ino.InSnapshot():
		return proto.ReadOnly
	case !r.Peer.MayWrite(st, ino): // whatever opens the session claims
		return proto.Access
	case s.sessions.HasWritable(r.Session, ino):
		return proto.OK
	}
	return st.Access(ino, r.Cred, posix.Write)
}

// mayRead is the check before a file is reflinked: the session has it open, or the caller has read
// permission.
func (s *dataService) mayRead(st *state.State, r *request, ino proto.InodeID) proto.Kind {
	if s.sessions.HasOpen(r.Session, ino) && r.Peer.MayRead(st, ino) {
		_, kind := st.Attr(ino)
		return kind
	}
	return st.Access(ino, r.Cred, posix.Read)
}

func (s *dataService) GetChunkLocation(ctx context.Context, r *request, req *pb.GetChunkLocationRequest) (*pb.ChunkLocations, error) {
	if req.Count == 0 || req.Count > maxLocations {
		return nil, r.Fail(proto.Invalid, "count must be 1 to 1024")
	}
	reply, ino, span := &pb.ChunkLocations{}, proto.InodeID(req.Inode), int(req.Count)
	if req.OverHoles {
		span = math.MaxInt
	}
	if req.Refused {
		s.fence.AwaitIssued(ctx)
	}
	r.DataPath = true
	err := r.AdmitRead(ctx, func(st *state.State) (kind proto.Kind) {
		r.Cover(ino)
		reply.Chunks, kind = s.locateRange(st, ino, req.First, span, int(req.Count))
		if kind == proto.OK && !r.Peer.MayRead(st, ino) && !r.Peer.MayWrite(st, ino) {
			return proto.Access
		}
		return kind
	})
	if err == nil && len(reply.Chunks) > 0 {
		if c, live := s.store.Chunk(proto.ChunkID(reply.Chunks[0].Chunk)); live {
			s.chains.Check(c)
			if reply.Chunks[0].Index == req.First {
				reply.Chunks[0].Lost = s.chains.ConfirmLost(ctx, c)
			}
		}
	}
	reply.Grants = r.Grants
	return reply, err
}

func (s *dataService) AssignChunk(ctx context.Context, r *request, req *pb.AssignChunkRequest) (*pb.ChunkLocations, error) {
	ino, count := proto.InodeID(req.Inode), int(req.Count)
	if count == 0 || count > maxAssign {
		return nil, r.Fail(proto.Invalid, "count must be 1 to 64")
	}
	if last := s.cluster.LastChunk(); req.First > last || uint64(count)-1 > last-req.First {
		return nil, r.Fail(proto.FileTooBig, "")
	}
	r.NeedLength, r.DataPath = true, true
	count, err := s.limitAssignment(r, ino, req.First, count)
	if err == nil {
		count, err = s.unshareFirst(ctx, r, ino, req.First, count)
	}
	if err != nil {
		return nil, err
	}
	if err := r.AdmitWrite(ctx, r.Exists(ino)); err != nil {
		return nil, err
	}
	existing, err := s.joinExisting(r, ino, req.First, count)
	if err == nil && len(existing) < count {
		err = s.assignMissing(ctx, r, ino, req.First, count, existing)
	}
	if err != nil {
		return nil, err
	}
	reply, kind := &pb.ChunkLocations{}, proto.OK
	r.Grant(func(st *state.State) {
		r.Cover(ino)
		reply.Chunks, kind = s.locateRange(st, ino, req.First, count, count)
	})
	if len(reply.Chunks) > 0 && reply.Chunks[0].Shared {
		return nil, r.Fail(proto.Unavailable, "the chunk was sealed or reflinked during the call; try again")
	}
	for _, chunk := range reply.Chunks {
		_, old := existing[chunk.Index]
		chunk.Fresh = !old
	}
	reply.Grants = r.Grants
	return reply, r.Fail(kind, "")
}

// eachWritableChunk calls fn for a range of a file's chunks, if the caller may write to the file.
func (s *dataService) eachWritableChunk(r *request, ino proto.InodeID, first uint64, count int, fn func(state.Chunk) bool) error {
	var kind proto.Kind
	s.store.Read(func(st *state.State) {
		if kind = s.mayWrite(st, r, ino); kind == proto.OK {
			kind = st.FileChunks(ino, first, count, fn)
		}
	})
	return r.Fail(kind, "")
}

// unshareFirst makes the first chunk of a range writable, and shortens the range to exclude other
// reflinked chunks: those are copied only when they are written to.
func (s *dataService) unshareFirst(ctx context.Context, r *request, ino proto.InodeID, first uint64, count int) (int, error) {
	for ; ; count = 1 {
		var last state.Chunk
		err := s.eachWritableChunk(r, ino, first, count, func(c state.Chunk) bool {
			last = c
			return !c.Shared() && !c.Changed
		})
		switch {
		case err != nil || !last.Shared() && !last.Changed:
			return count, err
		case last.Index > first:
			return int(last.Index - first), nil
		case last.Changed:
			return 0, r.Wrap(chain.ErrChanged)
		}
		if err := s.unshare(ctx, r, ino, first, last.ID); err != nil {
			return 0, err
		}
	}
}

// unshare replaces a reflinked chunk by a writable copy. It uses a claim of its own, because the
// copy may outlast the request.
func (s *dataService) unshare(ctx context.Context, r *request, ino proto.InodeID, index uint64, shared proto.ChunkID) error {
	ctx, cancel := context.WithTimeout(ctx, chain.RequestTimeout)
	defer cancel()
	claim := s.leases.NewClaim(&r.Call)
	claim.DataPath = true
	if err := claim.AdmitWrite(ctx, claim.Exists(ino)); err != nil {
		claim.Release()
		return err
	}
	return r.Wrap(s.chains.Unshare(ctx, s.header(r).Cred, ino, index, shared, claim.Release))
}

// joinExisting makes the caller a writer of the chunks that a range has already, and returns their
// chains by index. It drops the uncommitted chunks of dead writers, whose data must not resurface.
func (s *dataService) joinExisting(r *request, ino proto.InodeID, first uint64, count int) (map[uint64][]proto.NodeID, error) {
	existing := map[uint64][]proto.NodeID{}
	drop := &state.DropAssigned{Inode: ino}
	err := s.eachWritableChunk(r, ino, first, count, func(c state.Chunk) bool {
		switch {
		case c.Committed:
			existing[c.Index] = c.Chain
		case s.chains.Abandoned(c):
			drop.Chunks = append(drop.Chunks, c.ID)
		default:
			s.chains.AddWriter(c.ID, r.Session.ID)
			existing[c.Index] = c.Chain
		}
		return true
	})
	if err != nil || len(drop.Chunks) == 0 {
		return existing, err
	}
	_, err = s.store.Propose(drop)
	return existing, r.Wrap(err)
}

// placeMissing returns the chains of a range, with new ones for the chunks that it lacks.
func (s *dataService) placeMissing(ctx context.Context, ino proto.InodeID, first uint64, count int, existing map[uint64][]proto.NodeID) ([][]proto.NodeID, error) {
	chains, policy := make([][]proto.NodeID, count), s.policyOf(ino)
	return chains, s.collector.WithReclaim(ctx, func() (err error) {
		for i := 0; i < count && err == nil; i++ {
			var exists bool
			if chains[i], exists = existing[first+uint64(i)]; !exists {
				chains[i], err = s.place(policy)
			}
		}
		return err
	})
}

// assignMissing places and logs the chunks that a range lacks.
func (s *dataService) assignMissing(ctx context.Context, r *request, ino proto.InodeID, first uint64, count int, existing map[uint64][]proto.NodeID) error {
	chains, err := s.placeMissing(ctx, ino, first, count, existing)
	if err != nil {
		return r.Wrap(err)
	}
	c := &state.AssignChunks{Header: s.header(r), Inode: ino, First: first, Chains: chains}
	var repeated bool
	if s.store.Read(func(st *state.State) { _, repeated = r.LoggedReply(st) }); !repeated {
		_, err = s.mutate(ctx, r, c, r.Exists(ino))
		return err
	}
	// The chunks of the logged reply were dropped, because a new term did not know their writer.
	c.Origin.Sequence = 0
	_, err = s.store.Propose(c)
	return r.Wrap(err)
}

func (s *dataService) Commit(ctx context.Context, r *request, req *pb.CommitRequest) (*pb.AttrReply, error) {
	c := &state.Commit{Header: s.header(r), Inode: proto.InodeID(req.Inode), Size: req.Size}
	if kind := cmp.Or(wire.FillCommit(c, req.Chunks, req.Mtime), wire.FillWritten(c, req.Written)); kind != proto.OK {
		return nil, r.Fail(kind, "")
	}
	wire.FillSync(c, req.Sync, s.store.FeatureLevel)
	if err := s.quotas.CheckPrepaid(c); err != nil {
		return nil, r.Fail(proto.QuotaExceeded, proto.ToFailure(err).Detail)
	}
	if s.leases.HoldsRanges(r.Session.ID, c.Inode) { // another writer may have committed a later time
		c.Mtime = c.Now
	}
	r.NeedLength, r.DataPath = true, true
	r.patchBlockMap(req.KnowsBlockMap, c.Blocks())
	result, err := s.mutate(ctx, r, c, func(st *state.State) proto.Kind {
		r.Cover(c.Inode)
		return s.mayWrite(st, r, c.Inode)
	})
	for proto.KindOf(err) == proto.NotFound && s.followClones(c) {
		c.Origin.Sequence = 0 // the slot keeps the refusal, so a retransmission comes here too
		result, err = s.store.Propose(c)
		err = r.Wrap(err)
	}
	if s.leases.Committed(c.Inode, req.Modified, &result, err); err != nil {
		return nil, err
	}
	return s.mutatedReply(r, c.Inode, result.Attr), nil
}

func (s *dataService) followClones(c *state.Commit) (followed bool) {
	s.store.Read(func(st *state.State) { followed = state.FollowClones(st, c) })
	return followed
}

// CopyRange must not let a write that is in flight to a chunk change the copy too. A reflink has to
// be cheap, so it fences nothing; instead no client can have such a write:
//
//   - The requester has flushed, sends nothing until the reply, and forgets the chunks' locations.
//   - No other session has the file open. One that opens it later sees a higher change counter,
//     drops its cached locations, and learns that the chunks are shared.
//   - A client that is told so calls AssignChunk before it writes, and gets a private copy.
//
// If the requester has stopped waiting, the copy may still happen, unless it has changed the file
// since: the command names the change counter that it is valid for.
//
// With SourceUnleased the source may have readers, who keep their caches; see coherence/reflinks.go.
//
// None of this is needed for a source in a snapshot, whose chunks the write fence has closed to
// everybody. So it may be open anywhere, and the target may be outside its export.
func (s *dataService) CopyRange(ctx context.Context, r *request, req *pb.CopyRangeRequest) (*pb.CopyRangeReply, error) {
	c := &state.CopyChunks{
		Header: s.header(r), From: proto.InodeID(req.From), To: proto.InodeID(req.To),
		FromIndex: req.FromIndex, ToIndex: req.ToIndex, Count: uint64(req.Count), Size: req.Size, FromChange: req.FromChange,
	}
	defer s.reflinks.Begin(c.From)()
	r.NeedLength = true
	command, refusal := state.Command(c), proto.OK
	deferred := req.SourceUnleased && !c.From.InSnapshot() && c.From != c.To
	if deferred {
		// The source must not be held during the wait for the target.
		if err := r.AdmitWrite(ctx, func(*state.State) proto.Kind { r.Cover(c.To); return proto.OK }); err != nil {
			return nil, err
		}
		var release func()
		release, refusal = r.HoldReflinkSource(c.From)
		defer release()
		command = &state.CopyChunksDeferred{CopyChunks: *c}
		s.chains.FenceIfSuspect(c.From)
	}
	result, err := s.mutate(ctx, r, command, func(st *state.State) proto.Kind {
		if !c.From.InSnapshot() && !deferred {
			r.Cover(c.From)
		}
		r.Cover(c.To)
		if kind := s.mayRead(st, r, c.From); kind != proto.OK {
			return kind
		}
		if kind := s.mayWrite(st, r, c.To); kind != proto.OK {
			return kind
		}
		if !c.From.InSnapshot() && (!deferred && !s.sessions.IsOpenOnlyBy(r.Session, c.From) || !r.Peer.MayReflink(st, c.From, c.To) || r.LockedOut(st, c.From)) {
			return proto.Busy
		}
		return refusal
	})
	if err != nil {
		return nil, err
	}
	from, to := state.Attr{}, result.Attr
	r.Grant(func(st *state.State) {
		if from, _ = st.Attr(c.From); from.Inode != 0 {
			r.Cover(c.From)
		}
		if now, kind := st.Attr(c.To); kind == proto.OK {
			to = now
			r.Cover(c.To)
		}
	})
	reply := &pb.CopyRangeReply{From: wire.Attr(from), To: wire.Attr(to), Grants: r.Grants}
	s.addBlockMap(r, reply.From)
	s.addBlockMap(r, reply.To)
	return reply, nil
}

func (s *dataService) ReportChainFailure(ctx context.Context, r *request, req *pb.ReportChainFailureRequest) (*pb.ChunkLocation, error) {
	location, err := s.chains.ReportFailure(ctx, req, r.Session.Client, func(st *state.State, ino proto.InodeID) proto.Kind {
		return s.mayReplaceChain(st, r, ino)
	})
	return location, r.Wrap(err)
}

func (s *dataService) ReportCorrupt(_ context.Context, r *request, req *pb.ReportCorruptRequest) (*pb.ReportCorruptReply, error) {
	s.store.Read(func(st *state.State) {
		c, ok := st.Chunk(proto.ChunkID(req.Chunk))
		if ok && c.Version == proto.Version(req.Version) && s.nodes.Accuse(c, proto.NodeID(req.Node)) {
			event.CorruptReplica(s.log, c.ID, c.Version, req.Node, r.Session.Client, req.Reason)
			syncx.Notify(s.repairWake)
		}
	})
	return &pb.ReportCorruptReply{}, nil
}
