package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/internal/erasure"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Decoding a chunk and rebuilding a shard are copies whose source is a set of shards. The result
// gets its name only if it matches the checksums that the master logged at encoding.

// slowShard is how long a copy waits for a shard before it asks the others too.
const slowShard = time.Second

var errShardMismatch = errors.New("it does not match the checksum that was logged at encoding")

// shardSet is the shards of one chunk on their chunkservers. It implements erasure.Source.
type shardSet struct {
	peers   Peers
	cluster proto.ClusterID
	coding  *pb.Coding
	layout  erasure.Layout

	excluded [erasure.MaxShards]bool
	failed   [erasure.MaxShards]atomic.Bool
}

func (w *Worker) newShardSet(coding *pb.Coding) (*shardSet, error) {
	layout, err := erasure.LayoutOf(coding)
	if err != nil {
		return nil, err
	}
	if layout.Length > int64(w.identity.Layout()) {
		return nil, proto.E(proto.Invalid, "use erasure coding", "", fmt.Sprintf("length %d exceeds the chunk size", layout.Length))
	}
	return &shardSet{peers: w.network.Peers, cluster: w.identity.Membership().Cluster, coding: coding, layout: layout}, nil
}

func (set *shardSet) request(shard int, off int64) pipeline.ReadRequest {
	s := set.coding.Shards[shard]
	return pipeline.ReadRequest{
		Chunk: set.cluster.ChunkUUID(proto.ChunkID(s.GetChunk())), Version: proto.Version(s.GetVersion()), Offset: uint64(off),
		From: pipeline.Hop{Node: proto.NodeID(s.GetReplica().GetNode()), Address: s.GetReplica().GetAddress()},
	}
}

// read fills all the buffers, and sums unless that is nil.
func (set *shardSet) read(ctx context.Context, shard int, buffers [][]byte, off int64, sums []uint32) error {
	r := set.request(shard, off)
	if !set.available(shard) {
		return proto.E(proto.NoReplica, "read", "shard "+r.Chunk.String(), "it is unavailable")
	}
	size := erasure.Size(buffers)
	if size == 0 {
		return nil
	}
	r.Sums, r.More = sums, buffers[1:]
	n, err := set.peers.Read(ctx, r, buffers[0])
	if err == nil && n < size {
		return proto.E(proto.DataCorrupt, "read", "shard "+r.Chunk.String(), fmt.Sprintf("it ends at %d", off+int64(n)))
	}
	return err
}

func (set *shardSet) available(shard int) bool {
	return !set.excluded[shard] && set.coding.Shards[shard].GetReplica().GetAddress() != ""
}

// Read implements erasure.Source.
func (set *shardSet) Read(ctx context.Context, shard int, buffers [][]byte, off int64) error {
	err := set.read(ctx, shard, buffers, off, nil)
	if err != nil && (ctx.Err() == nil || errors.Is(context.Cause(ctx), erasure.ErrSlow)) {
		set.failed[shard].Store(true)
	}
	return err
}

// Suspect implements erasure.Source.
func (set *shardSet) Suspect(shard int) bool {
	return !set.available(shard) || set.failed[shard].Load()
}

// HedgeDelay implements erasure.Source.
func (set *shardSet) HedgeDelay(int) time.Duration { return slowShard }

// AllowHedge implements erasure.Source.
func (set *shardSet) AllowHedge() bool { return true }

func (set *shardSet) checkSum(sums *erasure.Checksums, shard int) error {
	if sums.Sum(shard) == set.coding.Shards[shard].GetChecksum() {
		return nil
	}
	return &proto.Error{Kind: proto.DataCorrupt, Op: "verify", Subject: fmt.Sprintf("shard %d of %d+%d", shard, set.layout.Data, set.layout.Parity), Err: errShardMismatch}
}

func (set *shardSet) checkDataSums(sums *erasure.Checksums) (err error) {
	for shard := 0; shard < set.layout.Data && err == nil; shard++ {
		err = set.checkSum(sums, shard)
	}
	return err
}

// chunkReader reads the decoded chunk once, in order. The last piece fails if the whole is wrong.
func (set *shardSet) chunkReader() replica.ReadFunc {
	sums := set.layout.Checksums()
	return func(ctx context.Context, off uint64, dst []byte, blocks []uint32) (int, error) {
		n, err := set.layout.Read(ctx, set, dst, int64(off))
		if err != nil {
			return 0, err
		}
		if sums.AddChunk(int64(off), pipeline.AppendSums(blocks[:0], off, dst[:n])); int64(off)+int64(n) == set.layout.Length {
			err = set.checkDataSums(sums)
		}
		return n, err
	}
}

// shardReader is chunkReader for one shard and its trailer.
func (set *shardSet) shardReader(shard int) replica.ReadFunc {
	sums, length, trailer := set.layout.Checksums(), set.layout.ShardLength(shard), erasure.Trailer(set.coding, shard)
	return func(ctx context.Context, off uint64, dst []byte, blocks []uint32) (int, error) {
		n, err := set.layout.ReadShard(ctx, set, shard, dst, int64(off))
		if err != nil {
			return 0, err
		}
		sums.Add(shard, pipeline.AppendSums(blocks[:0], off, dst[:n]))
		if past := int64(off) + int64(n) - length; past >= 0 {
			n += copy(dst[n:], trailer[min(past, erasure.MaxTrailer):])
			pipeline.AppendSums(blocks[:0], off, dst[:n])
			err = set.checkSum(sums, shard)
		}
		return n, err
	}
}

// copyCoded executes a copy from shards.
func (w *Worker) copyCoded(ctx context.Context, id proto.ChunkID, cmd *pb.CopyChunk) (copied bool, err error) {
	set, err := w.newShardSet(cmd.Coded)
	if err != nil {
		return false, err
	}
	version, newReader := proto.Version(cmd.Version), set.chunkReader
	shard := slices.IndexFunc(cmd.Coded.Shards, func(s *pb.Shard) bool { return s.GetChunk() == cmd.Chunk })
	if cmd.Rebuild != (shard >= 0) {
		return false, proto.E(proto.Invalid, "copy", "chunk "+id.String(), "a rebuild must name one of the shards, and a decode must not")
	}
	if cmd.Rebuild {
		if kept, err := w.keepShard(ctx, set, shard, version); kept || err != nil {
			return false, err
		}
		// A shard that only moves is copied from where it is, which may be a failed disk here.
		vol := w.store.Replicas().VolumeOf(id)
		failedHere := vol != nil && vol.Is(datadir.Failing)
		set.excluded[shard] = !failedHere && proto.NodeID(cmd.Coded.Shards[shard].Replica.GetNode()) == w.identity.Membership().Node
		if cmd.Salvage {
			cmd.Coded.Shards[shard].Version |= uint64(replica.AsSalvage)
		}
		newReader = func() replica.ReadFunc { return set.shardReader(shard) }
	}
	ctx = w.withHistory(ctx, cmd, w.historyOfShards(set))
	attempt := func() error {
		return w.store.Copy(ctx, id, version, limited(newReader(), cmd.Rate))
	}
	if err = attempt(); errors.Is(err, errShardMismatch) {
		err = w.copyWithoutOne(ctx, set, attempt, err)
	}
	return err == nil, err
}

// copyWithoutOne follows a mismatch, which means that a source is wrong although its blocks match
// their checksums. It retries without each source in turn.
func (w *Worker) copyWithoutOne(ctx context.Context, set *shardSet, attempt func() error, mismatch error) error {
	for shard, source := range set.coding.Shards {
		if !set.available(shard) || ctx.Err() != nil {
			continue
		}
		set.excluded[shard] = true
		if attempt() == nil {
			w.log.Error("shard has wrong content; decoded without it", "chunk", proto.ChunkID(source.Chunk), "node", source.Replica.Node)
			return nil
		}
		set.excluded[shard] = false
	}
	return mismatch
}

// keepShard verifies the local shard, whatever its state, and gives it the version if it is right.
// Shards never change, so the logged checksum decides even after a crash or a rollback. A wrong
// shard stops serving, and a copy then replaces it.
func (w *Worker) keepShard(ctx context.Context, set *shardSet, shard int, v proto.Version) (kept bool, err error) {
	id := proto.ChunkID(set.coding.Shards[shard].Chunk)
	r := w.store.Replicas().FindConfirmed(id)
	if _, err := r.Supersedes(v); r == nil || err != nil || r.IsCorrupt() {
		return false, err
	}
	if vol := w.store.Replicas().VolumeOf(id); vol != nil && vol.Writable() != nil { // it must move to another disk
		return false, nil
	}
	switch err := set.verifyReplica(ctx, r, shard); {
	case err == nil:
		if w.store.MakeAuthoritative(id, v) == nil && w.store.Sync(r.UUID(), v) == nil { // else its disk failed
			return true, nil
		}
	case ctx.Err() != nil || datadir.IsShortage(err):
		return false, err
	default:
		w.log.Warn("shard failed verification; rebuilding it", "chunk", id, "error", err)
		defer w.store.Replicas().Changes().Note(id, true)
		if err := r.MarkUnclean(replica.Unsynced); err != nil && !r.IsLost() {
			return false, err
		}
	}
	return false, nil
}

// VerifyShard compares a replica, even an unclean one, with a shard's checksum in the coding.
func VerifyShard(ctx context.Context, r *replica.Replica, coding *pb.Coding, shard int) error {
	layout, err := erasure.LayoutOf(coding)
	if err != nil {
		return err
	}
	return (&shardSet{coding: coding, layout: layout}).verifyReplica(ctx, r, shard)
}

func (set *shardSet) verifyReplica(ctx context.Context, r *replica.Replica, shard int) error {
	sums := set.layout.Checksums()
	add := func(blocks []uint32) { sums.Add(shard, blocks) }
	if err := r.ReadShard(ctx, set.layout.ShardLength(shard), add); err != nil {
		return err
	}
	return set.checkSum(sums, shard)
}
