package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/internal/erasure"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// An encoder writes the shards of a sealed replica as a client writes any chunk, reads them back,
// and only then appends their trailers and syncs them. It keeps no state, so a repeated command
// writes the same bytes again. It holds at most three windows of k+m shards in memory.
const (
	encodeWindow = 256 << 10 // bytes of each shard at once; a multiple of every cell size
	maxEncoders  = 4
)

// shardError blames one shard, so that the master can choose another chunkserver for it.
type shardError struct {
	shard proto.ChunkID
	err   error
}

func (e *shardError) Error() string { return fmt.Sprintf("shard %v: %v", e.shard, e.err) }

func (e *shardError) Unwrap() error { return e.err }

// FailedShard returns the shard that err blames, or 0.
func FailedShard(err error) proto.ChunkID {
	if e, ok := errors.AsType[*shardError](err); ok {
		return e.shard
	}
	return 0
}

type encoder struct {
	*shardSet
	store   Store
	writer  ShardWriter
	chunk   uuid.UUID
	version proto.Version
	limiter *rate.Limiter

	history  changes.History
	exchange HistoryExchanger
}

// batch is a window on its way to or from the shards' chunkservers.
type batch struct {
	*erasure.Window
	offset   int64 // in each shard
	from, to int64 // in the chunk
	sums     [erasure.MaxShards][encodeWindow / chunkfile.BlockSize]uint32
}

// blocks returns the checksums of a shard's blocks in the batch.
func (b *batch) blocks(shard int) []uint32 {
	return b.sums[shard][:chunkfile.BlocksOf(int64(len(b.Shard(shard))))]
}

// Encode executes an encode command, and returns the coding with its length and checksums.
func (w *Worker) Encode(ctx context.Context, cmd *pb.EncodeChunk) (*pb.Coding, error) {
	if w.encoders.Acquire(ctx, 1) != nil {
		return nil, context.Cause(ctx)
	}
	defer w.encoders.Release(1)
	e, err := w.newEncoder(cmd)
	if err != nil {
		return nil, err
	}
	if err := e.writeShards(ctx); err != nil {
		return nil, err
	}
	if err := e.verify(ctx); err != nil {
		return nil, err
	}
	if err := e.eachShard(ctx, e.finish); err != nil {
		return nil, err
	}
	return e.coding, nil
}

func (w *Worker) newEncoder(cmd *pb.EncodeChunk) (*encoder, error) {
	id := proto.ChunkID(cmd.Chunk)
	e := &encoder{
		store: w.store, writer: w.network.Writer, exchange: w.network.History,
		chunk: w.identity.Membership().Cluster.ChunkUUID(id), version: proto.Version(cmd.Version),
		limiter: rate.NewLimiter(rate.Inf, 0),
	}
	if cmd.Rate > 0 { // each byte is handled twice, and the first window waits too
		e.limiter = rate.NewLimiter(2*rate.Limit(cmd.Rate), erasure.MaxData*encodeWindow)
		e.limiter.AllowN(time.Now(), e.limiter.Burst())
	}
	length, _, err := w.store.Sums(e.chunk, e.version, 0, 0, nil)
	if err != nil {
		return nil, err
	}
	if e.history, err = w.store.ExchangeHistory(e.chunk, e.version, changes.History{}); err != nil {
		return nil, err
	}
	coding := &pb.Coding{}
	protobuf.Merge(coding, cmd.Coding)
	coding.Length = length
	if e.shardSet, err = w.newShardSet(coding); err != nil {
		return nil, err
	}
	taken := map[uint64]bool{0: true, cmd.Chunk: true}
	for _, shard := range coding.Shards {
		if taken[shard.GetChunk()] || shard.Version == 0 || shard.Replica.GetAddress() == "" {
			return nil, proto.E(proto.Invalid, "encode", "chunk "+id.String(), "every shard needs an ID of its own, a version and an address")
		}
		taken[shard.Chunk] = true
	}
	return e, nil
}

// writeShards stores the cells and parity, and fills in the coding's checksums.
func (e *encoder) writeShards(ctx context.Context) error {
	sums := e.layout.Checksums()
	err := e.eachBatch(ctx, func(ctx context.Context, b *batch) error {
		defer e.pace(ctx, b)()
		for part := range e.layout.Parts(b.from, b.to) {
			blocks := b.sums[part.Shard][(part.ShardOffset-b.offset)/chunkfile.BlockSize:][:chunkfile.BlocksOf(part.Length)]
			n, err := e.store.Read(e.chunk, e.version, uint64(part.Offset), b.Part(part), blocks)
			if err != nil {
				return err
			}
			if int64(n) != part.Length {
				return errChanged
			}
			sums.AddChunk(part.Offset, blocks)
		}
		if err := b.Encode(); err != nil {
			return err
		}
		for shard := e.layout.Data; shard < e.layout.Shards(); shard++ {
			sums.Add(shard, pipeline.AppendSums(b.sums[shard][:0], 0, b.Shard(shard)))
		}
		return nil
	}, func(ctx context.Context, b *batch) error {
		return e.eachShard(ctx, func(ctx context.Context, shard int) error { return e.send(ctx, b, shard) })
	})
	for shard, s := range e.coding.Shards {
		s.Checksum = sums.Sum(shard)
	}
	return err
}

// pace begins a step that reads a batch from the replica.
func (e *encoder) pace(ctx context.Context, b *batch) (end func()) {
	reads := 0
	for range e.layout.Parts(b.from, b.to) {
		reads++
	}
	return e.store.Replicas().Pace(ctx, e.chunk, int(b.to-b.from), reads)
}

var errChanged = proto.E(proto.WrongVersion, "encode", "", "the replica changed during encoding")

// send writes a shard's part of a batch. Blocks of zeros stay holes.
func (e *encoder) send(ctx context.Context, b *batch, shard int) error {
	for run := range chunkfile.BlockRuns(b.offset, b.Shard(shard), b.blocks(shard)) {
		w := e.writeRequest(shard, run.Offset)
		if run.Zero {
			w.Zero = uint64(len(run.Data))
		} else {
			w.Data, w.Sums = run.Data, run.Sums
		}
		if err := e.writer.Write(ctx, w); err != nil {
			return err
		}
	}
	return nil
}

func (e *encoder) writeRequest(shard int, off int64) *pipeline.WriteRequest {
	r := e.request(shard, off)
	return &pipeline.WriteRequest{Chunk: r.Chunk, Version: r.Version, Offset: r.Offset, Chain: []pipeline.Hop{r.From}, Create: off == 0}
}

// verify reads all shards back. The data shards must have the replica's blocks, and decoding them
// from the parity must give the same bytes.
func (e *encoder) verify(ctx context.Context) error {
	sums := e.layout.Checksums()
	var undecodable error // reported last, because a checksum also tells which shard is wrong
	err := e.eachBatch(ctx, func(ctx context.Context, b *batch) error {
		return e.eachShard(ctx, func(ctx context.Context, shard int) error {
			err := e.read(ctx, shard, [][]byte{b.Shard(shard)}, b.offset, b.blocks(shard))
			sums.Add(shard, b.blocks(shard))
			return err
		})
	}, func(ctx context.Context, b *batch) error {
		if err := b.Verify(); err != nil {
			undecodable = err
		}
		if undecodable == nil {
			defer e.pace(ctx, b)()
			undecodable = e.compareWithReplica(b)
		}
		return nil
	})
	if err != nil {
		return err
	}
	for shard, s := range e.coding.Shards {
		if err := e.checkSum(sums, shard); err != nil {
			return &shardError{proto.ChunkID(s.Chunk), err}
		}
	}
	if undecodable != nil {
		return undecodable
	}
	return e.checkReplica()
}

// compareWithReplica compares the bytes of the data shards in a batch with the replica's. The
// checksums of the shards are made of CRCs, so they cannot show that those are equal.
func (e *encoder) compareWithReplica(b *batch) error {
	cell := make([]byte, e.coding.Cell)
	sums := make([]uint32, chunkfile.BlocksOf(int64(len(cell))))
	for part := range e.layout.Parts(b.from, b.to) {
		n, err := e.store.Read(e.chunk, e.version, uint64(part.Offset), cell[:part.Length], sums)
		if err != nil {
			return err
		}
		if !bytes.Equal(cell[:n], b.Part(part)) {
			return errChanged
		}
	}
	return nil
}

// checkReplica compares the coding with the replica as it is now, in case it was not sealed.
func (e *encoder) checkReplica() error {
	length, blocks, err := e.store.Sums(e.chunk, e.version, 0, uint64(e.store.Identity().Layout()), nil)
	if err != nil {
		return err
	}
	if length != e.coding.Length {
		return errChanged
	}
	if tail := length % chunkfile.BlockSize; tail > 0 { // the table has the checksum of a padded block
		if _, err := e.store.Read(e.chunk, e.version, length-tail, make([]byte, tail), blocks[len(blocks)-1:]); err != nil {
			return err
		}
	}
	sums := e.layout.Checksums()
	sums.AddChunk(0, blocks)
	if e.checkDataSums(sums) != nil {
		return errChanged
	}
	return nil
}

// finish appends a shard's trailer and syncs the shard.
func (e *encoder) finish(ctx context.Context, shard int) error {
	if err := e.passHistory(ctx, shard); err != nil {
		return err
	}
	w := e.writeRequest(shard, e.layout.ShardLength(shard))
	w.Data, w.Sync = erasure.Trailer(e.coding, shard), true
	return e.writer.Write(ctx, w)
}

// eachBatch passes over the chunk at the command's rate. One batch is filled while the one before
// is consumed.
func (e *encoder) eachBatch(ctx context.Context, fill, consume func(context.Context, *batch) error) error {
	group, ctx := errgroup.WithContext(ctx)
	filled := make(chan *batch)
	group.Go(func() error {
		for b := range filled {
			err := consume(ctx, b)
			if b.Release(); err != nil {
				return err
			}
		}
		return nil
	})
	group.Go(func() error {
		defer close(filled)
		k, end := int64(e.layout.Data), e.layout.ShardLength(0)
		for off := int64(0); off < end; off += encodeWindow {
			b := &batch{
				Window: e.layout.Window(off, min(off+encodeWindow, end)),
				offset: off, from: k * off, to: min(k*(off+encodeWindow), e.layout.Length),
			}
			err := e.limiter.WaitN(ctx, int(b.to-b.from))
			if err == nil {
				err = fill(ctx, b)
			}
			if err == nil {
				select {
				case filled <- b:
					continue
				case <-ctx.Done():
					err = context.Cause(ctx)
				}
			}
			b.Release()
			return err
		}
		return nil
	})
	return group.Wait()
}

// eachShard calls do for all shards at once, and blames the first that fails.
func (e *encoder) eachShard(ctx context.Context, do func(ctx context.Context, shard int) error) error {
	group, running := errgroup.WithContext(ctx)
	for shard, s := range e.coding.Shards {
		group.Go(func() error {
			err := do(running, shard)
			if err != nil && running.Err() == nil {
				return &shardError{proto.ChunkID(s.Chunk), err}
			}
			return err
		})
	}
	return group.Wait()
}
