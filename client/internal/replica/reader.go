package replica

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/semaphore"

	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/blockhash"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/pipeline/loan"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	readTimeout = 3 * time.Second // for one replica; then the next is tried
	maxReports  = 16              // of corrupt replicas, in flight
)

// Transport is the read side of pipeline.Client.
type Transport interface {
	Read(ctx context.Context, r pipeline.ReadRequest, dst []byte) (int, error)
	ReadEach(ctx context.Context, list []pipeline.ReadRequest, into [][]byte, done func(k, n int, err error))
	Extent(ctx context.Context, r pipeline.ExtentRequest) (start, end uint64, err error)
	Hashes(ctx context.Context, r pipeline.ReadRequest, n int) ([]blockhash.Hash, error)
}

// Config holds the dependencies of a Reader.
type Config struct {
	Transport Transport
	Cluster   interface {
		ChunkUUID(proto.ChunkID) uuid.UUID
	}
	Master interface {
		ReportCorrupt(context.Context, *pb.ReportCorruptRequest) error
	}
	Leases interface {
		// StableGeneration identifies the valid lease on an inode, unless it is being recalled.
		StableGeneration(proto.InodeID) (generation uint64, ok bool)
	}
	// OpenLocal opens a replica on this host. Nil turns short-circuit reads off.
	OpenLocal func(address string, chunk uuid.UUID, version proto.Version, token proto.ChunkToken) (*loan.Replica, error)

	Background context.Context // of work that no caller waits for
	Go         func(func())    // starts such work
	Logger     *slog.Logger
}

// Reader reads chunks. It is safe for concurrent use.
type Reader struct {
	cfg     Config
	health  *health
	local   *localTable
	reports *semaphore.Weighted

	localReads, remoteReads, hedgedReads atomic.Uint64
}

// Counts returns the numbers of short-circuit, remote and hedged reads so far.
func (r *Reader) Counts() (local, remote, hedged uint64) {
	return r.localReads.Load(), r.remoteReads.Load(), r.hedgedReads.Load()
}

// New returns a Reader. Close it to release its file descriptors.
func New(cfg Config) *Reader {
	return &Reader{cfg: cfg, health: newHealth(), local: newLocalTable(), reports: semaphore.NewWeighted(maxReports)}
}

// Chunk is a chunk at its position in a file.
type Chunk struct {
	Inode proto.InodeID
	Index uint64
	chunkmap.Location
}

// Result describes a read.
type Result struct {
	Local   bool // it was a short-circuit read
	Short   bool // the replica may end within the range; the rest was filled with zeros
	Corrupt bool // it failed, and every replica of the chain, or too many shards, reported damage
	Recheck bool // it succeeded without some shards, which the master may have replaced by now
}

// Read fills p, which is not empty, from offset off of the chunk. It tries each replica once.
func (r *Reader) Read(ctx context.Context, c Chunk, p []byte, off int64) (Result, error) {
	if c.Coding != nil {
		return r.readCoded(ctx, c.Inode, c.Coding, p, off)
	}
	done, suspect := r.readLocal(c, p, off)
	if done {
		r.localReads.Add(1)
		return Result{Local: true, Short: p[len(p)-1] == 0}, nil
	}
	order := r.health.orderFor(c, off, len(p))
	if k := slices.IndexFunc(order, func(hop pipeline.Hop) bool { return hop.Node == suspect }); k > 0 {
		order[0], order[k] = order[k], order[0]
	}
	if len(order) == 0 {
		return Result{}, proto.Ref{Chunk: c.Chunk}.E(proto.NoReplica, "read", "no running chunkserver has it")
	}
	corrupt := len(order) == len(c.Chain)
	for {
		n, errs := r.readHedged(ctx, c, order, p, off)
		for k, err := range errs {
			if proto.KindOf(err) == proto.DataCorrupt {
				r.reportCorrupt(c, order[k], err)
			} else {
				corrupt = false
			}
		}
		if slices.Contains(errs, nil) {
			clear(p[n:])
			r.remoteReads.Add(1)
			r.countReads(c, 1)
			return Result{Short: n < len(p)}, nil
		}
		if order = order[len(errs):]; len(order) == 0 || ctx.Err() != nil {
			return Result{Corrupt: corrupt && ctx.Err() == nil}, errs[len(errs)-1]
		}
	}
}

// ReadBatch fills into[k] from the start of chunks[k], using as few chunkservers as possible and no
// retries. The chains must be complete and not empty. done is called once for each chunk, possibly
// after ReadBatch has returned, and must not block.
func (r *Reader) ReadBatch(ctx context.Context, chunks []chunkmap.Location, into [][]byte, done func(k int, ok bool)) {
	sent := make([]bool, len(chunks))
	for first := range chunks {
		if sent[first] {
			continue
		}
		from := r.health.order(chunks[first].Chain)[0]
		var requests []pipeline.ReadRequest
		var buffers [][]byte
		var indexes []int
		for k, loc := range chunks {
			if !sent[k] && slices.Contains(loc.Chain, from) {
				sent[k] = true
				requests = append(requests, r.request(loc, from, 0))
				buffers, indexes = append(buffers, into[k]), append(indexes, k)
			}
		}
		r.remoteReads.Add(uint64(len(requests)))
		r.cfg.Transport.ReadEach(ctx, requests, buffers, func(k, n int, err error) {
			done(indexes[k], err == nil && n == len(buffers[k]))
		})
	}
}

// Extent finds the first extent of data between the offsets from and to of a chunk. If no replica
// answers, the whole range counts as data.
func (r *Reader) Extent(ctx context.Context, c Chunk, from, to int64) (start, end int64, err error) {
	loc := c.Location
	if loc.Coding != nil {
		return r.codedExtent(ctx, c.Inode, loc.Coding, from, to)
	}
	block := from / proto.BlockSize * proto.BlockSize
	for _, hop := range r.health.order(loc.Chain) {
		attempt, cancel := context.WithTimeout(ctx, readTimeout)
		start, end, err := r.cfg.Transport.Extent(attempt, pipeline.ExtentRequest{
			Chunk: r.cfg.Cluster.ChunkUUID(loc.Chunk), Version: loc.Version,
			Offset: uint64(block), Length: uint64(to - block), From: hop, Token: loc.ReadToken,
		})
		cancel()
		if err == nil {
			return max(int64(start), from), max(int64(end), from), nil
		}
		if ctx.Err() != nil {
			return 0, 0, wire.Interrupted(ctx, "seek")
		}
		r.logFailure(c, hop, err)
	}
	return from, to, nil
}

// Hashes asks the best replica for the hashes of some blocks, of at most a piece. It fails for a hole,
// a coded chunk or any error. The caller then reads the blocks, which retries and reports damage.
func (r *Reader) Hashes(ctx context.Context, loc chunkmap.Location, off int64, blocks int) (_ []blockhash.Hash, ok bool) {
	order := r.health.order(loc.Chain)
	if len(order) == 0 {
		return nil, false
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	hashes, err := r.cfg.Transport.Hashes(ctx, r.request(loc, order[0], off), blocks*proto.BlockSize)
	for err == nil && len(hashes) < blocks { // beyond the end of the replica
		hashes = append(hashes, blockhash.Of([]byte{0})...)
	}
	return hashes, err == nil
}

func (r *Reader) request(loc chunkmap.Location, from pipeline.Hop, off int64) pipeline.ReadRequest {
	return pipeline.ReadRequest{Chunk: r.cfg.Cluster.ChunkUUID(loc.Chunk), Version: loc.Version, Offset: uint64(off), From: from, Token: loc.ReadToken}
}

func (r *Reader) logFailure(c Chunk, hop pipeline.Hop, err error) {
	level := slog.LevelWarn
	if kind := proto.KindOf(err); kind == proto.NoReplica || kind == proto.WrongVersion || kind == proto.TokenRefused {
		level = slog.LevelDebug // a chunk that moved or got a new version or token is routine
	}
	r.cfg.Logger.Log(context.Background(), level, "replica failed; trying another",
		"inode", uint64(c.Inode), "chunk", c.Chunk.String(), "node", uint32(hop.Node), "address", hop.Address, "error", err)
}

// reportCorrupt tells the master in the background, so that the reader does not wait.
func (r *Reader) reportCorrupt(c Chunk, hop pipeline.Hop, cause error) {
	if !r.reports.TryAcquire(1) {
		return // the chunkserver and the next reader report it too
	}
	r.cfg.Go(func() {
		defer r.reports.Release(1)
		err := r.cfg.Master.ReportCorrupt(r.cfg.Background, &pb.ReportCorruptRequest{
			Chunk: uint64(c.Chunk), Version: uint64(c.Version), Node: uint32(hop.Node), Reason: cause.Error(),
		})
		if err != nil {
			r.cfg.Logger.Warn("cannot report a corrupt replica", "inode", uint64(c.Inode), "chunk", c.Chunk.String(), "error", err)
		}
	})
}
