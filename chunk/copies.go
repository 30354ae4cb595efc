package chunk

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"
	"golang.org/x/time/rate"

	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/pipeline/loan"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Copies by order of the master: of the same chunk from another chunkserver, or of
// another chunk, which nobody writes to any more and of which this chunkserver may
// have a replica itself. Either way every block is verified when it is read, so a
// corrupt source is found and another one tried (G5).
//
// The file of a chunkserver on the same host is read without it (package loan): that saves
// two of the four times that the bytes are copied.

// copy tries the sources in order, the own replica first.
func (s *session) copy(ctx context.Context, id proto.ChunkID, order *pb.CopyChunk) error {
	if order.Coded != nil {
		return s.copyCoded(ctx, id, order)
	}
	m := s.store.membership.Load()
	version := proto.Version(order.Version)
	sources := slices.Clone(order.Sources)
	slices.SortStableFunc(sources, func(a, b *pb.Replica) int {
		return own(b, m.node) - own(a, m.node)
	})
	var errs []error
	for _, source := range sources {
		from := s.sourceOf(source, id, order)
		if from == nil {
			continue
		}
		err := s.copyFrom(ctx, id, version, throttle(from, order.Rate), order.Afresh)
		from.Close()
		if err == nil {
			s.copied.Add(1)
			s.log.Debug("replica copied at the master's request", "chunk", id, "version", version, "of", proto.ChunkID(order.OfChunk), "from", source.Address)
			s.forgetChunk(id)
			return nil
		}
		errs = append(errs, err)
		if kind := proto.KindOf(err); kind == proto.NoSpace || ctx.Err() != nil {
			break // no other source helps
		}
	}
	if len(errs) == 0 {
		return proto.E(proto.Invalid, "copy", fmt.Sprintf("chunk %v", id), "the command names no usable source")
	}
	return &proto.Error{Kind: proto.KindOf(errs[len(errs)-1]), Op: "copy", Subject: fmt.Sprintf("chunk %v version %d", id, version), Err: errors.Join(errs...)}
}

func own(source *pb.Replica, node proto.NodeID) int {
	if proto.NodeID(source.Node) == node {
		return 1
	}
	return 0
}

// copyFrom fetches what differs from what is here, or everything afresh.
func (s *session) copyFrom(ctx context.Context, id proto.ChunkID, version proto.Version, from Source, afresh bool) error {
	if afresh {
		return s.store.Copy(ctx, id, version, from.Read)
	}
	return s.store.Resync(ctx, id, version, from)
}

// sourceOf is what is to be copied from; nil: it cannot be a source.
func (s *session) sourceOf(source *pb.Replica, id proto.ChunkID, order *pb.CopyChunk) closingSource {
	m := s.store.membership.Load()
	chunk, version := m.cluster.ChunkUUID(id), proto.Version(order.Version)
	if order.OfChunk != 0 {
		chunk, version = m.cluster.ChunkUUID(proto.ChunkID(order.OfChunk)), proto.Version(order.OfVersion)
	}
	switch {
	case own(source, m.node) == 1 && order.OfChunk != 0 && order.OfChunk != uint64(id):
		return &local{s.store, chunk, version}
	case own(source, m.node) == 1 || source.Address == "":
		return nil
	}
	return &remote{peers: s.peers, borrow: s.borrow, chunk: chunk, version: version, from: pipeline.Hop{Node: proto.NodeID(source.Node), Address: source.Address}}
}

// closingSource is a Source that may hold something until it is closed.
type closingSource interface {
	Source
	Close()
}

// local is a replica of another chunk here, as a Source.
type local struct {
	store   *Store
	chunk   uuid.UUID
	version proto.Version
}

func (l *local) Sums(context.Context) (length uint64, sums []uint32, err error) {
	return l.store.Sums(l.chunk, l.version, 0, uint64(l.store.layout()), nil)
}

func (l *local) Read(_ context.Context, off uint64, dst []byte, sums []uint32) (int, error) {
	return l.store.Read(l.chunk, l.version, off, dst, sums)
}

// Close implements closingSource.
func (l *local) Close() {}

// peers is what other chunkservers are read with.
type peers interface {
	Read(ctx context.Context, r pipeline.ReadRequest, dst []byte) (int, error)
	Sums(ctx context.Context, chunk uuid.UUID, version proto.Version, from pipeline.Hop) (uint64, []uint32, error)
}

// borrower is like loan.Borrow.
type borrower func(address string, chunk uuid.UUID, version proto.Version) (*loan.Replica, error)

// remote is a replica on another chunkserver, as a Source. It is read by one goroutine at a time.
type remote struct {
	peers
	borrow  borrower // nil: not to be tried, or not again
	chunk   uuid.UUID
	version proto.Version
	from    pipeline.Hop
	lent    *loan.Replica // nil: it is not on this host, or was doubted
}

func (r *remote) Sums(ctx context.Context) (length uint64, sums []uint32, err error) {
	return r.peers.Sums(ctx, r.chunk, r.version, r.from)
}

func (r *remote) Read(ctx context.Context, off uint64, dst []byte, sums []uint32) (int, error) {
	if off > 0 && r.borrow != nil { // to ask does not pay for one piece
		r.lent, _ = r.borrow(r.from.Address, r.chunk, r.version)
		r.borrow = nil
	}
	if r.lent != nil {
		n := min(len(dst), int(max(0, r.lent.Length-int64(off))))
		if r.lent.ReadSums(dst[:n], int64(off), sums) == nil {
			return n, nil
		}
		r.Close() // its chunkserver knows better
	}
	return r.peers.Read(ctx, pipeline.ReadRequest{Chunk: r.chunk, Version: r.version, Offset: off, From: r.from, Sums: sums}, dst)
}

// Close gives back what was lent.
func (r *remote) Close() {
	if r.lent != nil {
		_ = r.lent.Close() // it was only read: nothing is lost whatever this says
		r.lent = nil
	}
}

// throttle limits reads from a source, each at most copyPiece long. A rate of 0 is unlimited.
func throttle(from Source, bytesPerSecond uint64) Source {
	return throttled{from, pieceReader(from.Read).limited(bytesPerSecond)}
}

type throttled struct {
	Source
	read pieceReader
}

func (t throttled) Read(ctx context.Context, off uint64, dst []byte, sums []uint32) (int, error) {
	return t.read(ctx, off, dst, sums)
}

// limited is throttle for a pieceReader.
func (read pieceReader) limited(bytesPerSecond uint64) pieceReader {
	limiter := rate.NewLimiter(rate.Inf, 0) // it still fails once ctx has ended
	if bytesPerSecond > 0 {
		limiter = rate.NewLimiter(rate.Limit(bytesPerSecond), copyPiece)
	}
	return func(ctx context.Context, off uint64, dst []byte, sums []uint32) (int, error) {
		if err := limiter.WaitN(ctx, len(dst)); err != nil {
			return 0, &proto.Error{Kind: proto.Unavailable, Op: "copy", Err: err}
		}
		return read(ctx, off, dst, sums)
	}
}
