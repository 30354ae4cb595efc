package transfer

import (
	"context"

	"github.com/google/uuid"
	"golang.org/x/time/rate"

	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/internal/background"
	"github.com/distrifs/distrifs/internal/blockhash"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/pipeline/loan"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// sourceOf returns the source that a command names, or nil if it is unusable.
func (w *Worker) sourceOf(source *pb.Replica, id proto.ChunkID, cmd *pb.CopyChunk) closingSource {
	m := w.identity.Membership()
	chunk, version := m.Cluster.ChunkUUID(id), proto.Version(cmd.Version)
	if cmd.OfChunk != 0 {
		chunk, version = m.Cluster.ChunkUUID(proto.ChunkID(cmd.OfChunk)), proto.Version(cmd.OfVersion)
	}
	if cmd.Salvage {
		version |= replica.AsSalvage
	}
	switch {
	case own(source, m.Node) == 1 && (cmd.Salvage || cmd.OfChunk != 0 && cmd.OfChunk != uint64(id)):
		return &local{w.store, chunk, version}
	case own(source, m.Node) == 1 || source.Address == "":
		return nil
	}
	return &remote{Peers: w.network.Peers, shortCircuit: w.network.ShortCircuit, chunk: chunk, version: version, from: pipeline.Hop{Node: proto.NodeID(source.Node), Address: source.Address}}
}

// closingSource is a Source that may hold a file until it is closed.
type closingSource interface {
	replica.Source
	Close()
}

// LocalSource returns a replica of this chunkserver as a source for a copy.
func LocalSource(s Store, chunk uuid.UUID, v proto.Version) replica.Source {
	return &local{s, chunk, v}
}

// local is a replica here, of another chunk or on a failed disk, as a Source.
type local struct {
	store   Store
	chunk   uuid.UUID
	version proto.Version
}

func (l *local) Sums(context.Context) (length uint64, sums []uint32, err error) {
	return l.store.Sums(l.chunk, l.version, 0, uint64(l.store.Identity().Layout()), nil)
}

// Hashes leaves the hashing to the caller, which is in the same process.
func (l *local) Hashes(context.Context, uint64, int) ([]blockhash.Hash, error) {
	return nil, proto.NotSupported
}

func (l *local) Read(_ context.Context, off uint64, dst []byte, sums []uint32) (int, error) {
	return l.store.Read(l.chunk, l.version, off, dst, sums)
}

// Close implements closingSource.
func (l *local) Close() {}

// remote is a replica on another chunkserver, as a Source. It is read by one goroutine at a time.
type remote struct {
	Peers
	shortCircuit ShortCircuiter // nil: unavailable, or tried already
	chunk        uuid.UUID
	version      proto.Version
	from         pipeline.Hop
	file         *loan.Replica // nil: it is not on this host, or a read from it failed
}

func (r *remote) Sums(ctx context.Context) (length uint64, sums []uint32, err error) {
	return r.Peers.Sums(ctx, r.chunk, r.version, r.from)
}

func (r *remote) Hashes(ctx context.Context, off uint64, n int) ([]blockhash.Hash, error) {
	return r.Peers.Hashes(ctx, pipeline.ReadRequest{Chunk: r.chunk, Version: r.version, From: r.from, Offset: off}, n)
}

func (r *remote) Read(ctx context.Context, off uint64, dst []byte, sums []uint32) (int, error) {
	if off > 0 && r.shortCircuit != nil && !background.Is(ctx) { // opening the file does not pay for a single piece
		r.file, _ = r.shortCircuit(r.from.Address, r.chunk, r.version)
		r.shortCircuit = nil
	}
	if r.file != nil {
		n := min(len(dst), int(max(0, r.file.Length-int64(off))))
		if r.file.ReadSums(dst[:n], int64(off), sums) == nil {
			return n, nil
		}
		r.Close() // ask its chunkserver instead
	}
	return r.Peers.Read(ctx, pipeline.ReadRequest{Chunk: r.chunk, Version: r.version, Offset: off, From: r.from, Sums: sums}, dst)
}

// Close closes the short-circuit file, if there is one.
func (r *remote) Close() {
	if r.file != nil {
		_ = r.file.Close() // it was only read
		r.file = nil
	}
}

// throttle limits reads from a source, each at most CopyPiece long. A rate of 0 is unlimited.
func throttle(from replica.Source, bytesPerSecond uint64) replica.Source {
	return throttled{from, limited(from.Read, bytesPerSecond)}
}

type throttled struct {
	replica.Source
	read replica.ReadFunc
}

func (t throttled) Read(ctx context.Context, off uint64, dst []byte, sums []uint32) (int, error) {
	return t.read(ctx, off, dst, sums)
}

// limited is throttle for a ReadFunc.
func limited(read replica.ReadFunc, bytesPerSecond uint64) replica.ReadFunc {
	limiter := rate.NewLimiter(rate.Inf, 0) // it still fails once ctx has ended
	if bytesPerSecond > 0 {
		limiter = rate.NewLimiter(rate.Limit(bytesPerSecond), replica.CopyPiece)
	}
	return func(ctx context.Context, off uint64, dst []byte, sums []uint32) (int, error) {
		if err := limiter.WaitN(ctx, len(dst)); err != nil {
			return 0, &proto.Error{Kind: proto.Unavailable, Op: "copy", Err: err}
		}
		return read(ctx, off, dst, sums)
	}
}
