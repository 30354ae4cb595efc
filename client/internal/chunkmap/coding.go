package chunkmap

import (
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/erasure"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// RecheckInterval is how often the master is asked whether missing shards have been rebuilt.
const RecheckInterval = 3 * time.Second

// Coding describes an erasure-coded chunk. Copies of a Location share it.
type Coding struct {
	Layout erasure.Layout
	Shards []Shard
	Err    error // this client cannot read the chunk, and the other fields are empty

	checked atomic.Int64 // Unix nanoseconds
}

// Shard is an ordinary chunk with one replica.
type Shard struct {
	Chunk     proto.ChunkID
	Version   proto.Version
	Hop       pipeline.Hop // without an address if the shard is unavailable
	ReadToken proto.ChunkToken
	Corrupt   bool // that is why it is unavailable
}

func codingFromWire(wire *pb.Coding) *Coding {
	if wire == nil {
		return nil
	}
	c := &Coding{}
	if c.Layout, c.Err = erasure.LayoutOf(wire); c.Err != nil {
		return c
	}
	c.Shards = make([]Shard, len(wire.Shards))
	for k, s := range wire.Shards {
		c.Shards[k] = Shard{
			Chunk: proto.ChunkID(s.GetChunk()), Version: proto.Version(s.GetVersion()), ReadToken: proto.ChunkTokenOf(s.GetReadToken()),
			Hop: pipeline.Hop{Node: proto.NodeID(s.GetReplica().GetNode()), Address: s.GetReplica().GetAddress()}, Corrupt: s.GetCorrupt(),
		}
	}
	c.checked.Store(time.Now().UnixNano())
	return c
}

// RecheckDue is true for one caller in each RecheckInterval. Reads succeed without some shards, so
// no failure would ever replace an outdated location.
func (c *Coding) RecheckDue() bool {
	now, last := time.Now().UnixNano(), c.checked.Load()
	return time.Duration(now-last).Abs() >= RecheckInterval && c.checked.CompareAndSwap(last, now)
}

// Location returns the shard as a chunk of its own.
func (s Shard) Location() Location {
	return Location{Chunk: s.Chunk, Version: s.Version, ReadToken: s.ReadToken}
}
