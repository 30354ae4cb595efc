package replica

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/internal/erasure"
	"github.com/distrifs/distrifs/internal/lazyctx"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

// shardSource is one read of an erasure-coded chunk. It implements erasure.Source with the same
// health table and hedging budget as reads of replicas.
type shardSource struct {
	reader *Reader
	inode  proto.InodeID
	coding *chunkmap.Coding

	hedgeDelay atomic.Int64 // a time.Duration
	degraded   atomic.Bool
}

func (r *Reader) readCoded(ctx context.Context, inode proto.InodeID, coding *chunkmap.Coding, p []byte, off int64) (Result, error) {
	if coding.Err != nil {
		return Result{Corrupt: true}, coding.Err
	}
	source := &shardSource{reader: r, inode: inode, coding: coding}
	n, err := coding.Layout.Read(ctx, source, p, off)
	if err != nil {
		return Result{Corrupt: proto.KindOf(err) == proto.DataCorrupt && ctx.Err() == nil}, err
	}
	clear(p[n:])
	r.remoteReads.Add(1)
	return Result{Short: n < len(p), Recheck: source.degraded.Load() && coding.RecheckDue()}, nil
}

// Read implements erasure.Source.
func (s *shardSource) Read(ctx context.Context, shard int, buffers [][]byte, off int64) error {
	r, hop, loc := s.reader, s.coding.Shards[shard].Hop, s.coding.Shards[shard].Location()
	if s.coding.Shards[shard].Corrupt {
		return proto.E(proto.DataCorrupt, "read", "shard "+loc.Chunk.String(), "its chunkserver has found it damaged")
	}
	if hop.Address == "" {
		return proto.E(proto.NoReplica, "read", "shard "+loc.Chunk.String(), "the master knows no chunkserver that has it")
	}
	start, limited := time.Now(), lazyctx.WithTimeout(ctx, readTimeout)
	defer limited.End()
	r.health.begin(hop.Node)
	request := r.request(loc, hop, off)
	request.More = buffers[1:]
	wait := chunkmap.BeginWait(ctx, hop)
	n, err := r.cfg.Transport.Read(limited, request, buffers[0])
	wait.End()
	if err == nil && n < erasure.Size(buffers) { // unlike a replica, it has a known length
		err = proto.E(proto.DataCorrupt, "read", "shard "+loc.Chunk.String(), fmt.Sprintf("it ends at %d", off+int64(n)))
	}
	if proto.KindOf(err) == proto.DataCorrupt {
		r.reportCorrupt(Chunk{Inode: s.inode, Location: loc}, hop, err)
	}
	if err != nil {
		s.degraded.Store(true)
	}
	// Every large read needs every data shard, so a slow one must be avoided, not just ranked last.
	if took := time.Since(start); err != nil && errors.Is(context.Cause(ctx), erasure.ErrSlow) && took >= time.Duration(s.hedgeDelay.Load()) {
		r.health.end(hop.Node, failed, 0, took)
	} else {
		r.record(ctx, Chunk{Inode: s.inode, Location: loc}, hop, n, start, err)
	}
	return err
}

// Suspect implements erasure.Source.
func (s *shardSource) Suspect(shard int) bool {
	hop := s.coding.Shards[shard].Hop
	if hop.Address == "" {
		s.degraded.Store(true)
		return true
	}
	return s.reader.health.penalized(hop.Node)
}

// HedgeDelay implements erasure.Source.
func (s *shardSource) HedgeDelay(n int) time.Duration {
	hops := make([]pipeline.Hop, 0, erasure.MaxShards)
	for _, shard := range s.coding.Shards {
		hops = append(hops, shard.Hop)
	}
	delay := s.reader.health.hedgeDelay(hops, n*s.coding.Layout.Data) // they share this host's link
	s.hedgeDelay.Store(int64(delay))
	return delay
}

// AllowHedge implements erasure.Source.
func (s *shardSource) AllowHedge() bool {
	allowed := s.reader.health.allowHedge()
	if allowed {
		s.reader.hedgedReads.Add(1)
	}
	return allowed
}

// codedExtent is Extent for a coded chunk. The cells of a shard that does not answer count as data.
func (r *Reader) codedExtent(ctx context.Context, inode proto.InodeID, coding *chunkmap.Coding, from, to int64) (start, end int64, err error) {
	if coding.Err != nil {
		return from, to, nil
	}
	l := coding.Layout
	limit := min(to, l.Length) // a shard's trailer is no data
	var starts, ends [erasure.MaxData]int64
	var group errgroup.Group
	for k, shard := range coding.Shards[:l.Data] {
		first, last := l.ShardOffset(k, from), l.ShardOffset(k, limit)
		if starts[k], ends[k] = first, first; first >= last {
			continue
		}
		loc := shard.Location()
		loc.Chain = []pipeline.Hop{shard.Hop}
		group.Go(func() (err error) {
			starts[k], ends[k], err = r.Extent(ctx, Chunk{Inode: inode, Location: loc}, first, last)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return 0, 0, err
	}
	start, end = limit, limit
	for k := range l.Data {
		if starts[k] < ends[k] {
			start = min(start, l.ChunkOffset(k, starts[k]))
		}
	}
	if start >= limit {
		return to, to, nil
	}
	for k := range l.Data {
		hole := l.ShardOffset(k, start)
		if starts[k] <= hole {
			hole = max(hole, ends[k])
		}
		end = min(end, l.ChunkOffset(k, hole))
	}
	return start, end, nil
}
