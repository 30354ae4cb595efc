package chunk

import (
	"iter"

	"github.com/distrifs/distrifs/proto"
)

// indexShards equals the master's number of report buckets, so that listing a bucket costs only as
// much as the bucket holds.
const indexShards = 1024

// replicaIndex maps chunk ids to replicas. Store.mu protects it. The zero value is empty.
type replicaIndex struct {
	shards [indexShards]map[proto.ChunkID]*replica
	count  int
}

func (x *replicaIndex) get(id proto.ChunkID) *replica {
	return x.shards[proto.BucketOf(id, indexShards)][id]
}

func (x *replicaIndex) put(r *replica) {
	shard := &x.shards[proto.BucketOf(r.id, indexShards)]
	if *shard == nil {
		*shard = map[proto.ChunkID]*replica{}
	}
	if (*shard)[r.id] == nil {
		x.count++
	}
	(*shard)[r.id] = r
}

// remove does nothing if another replica has taken the place of r.
func (x *replicaIndex) remove(r *replica) {
	if x.get(r.id) == r {
		delete(x.shards[proto.BucketOf(r.id, indexShards)], r.id)
		x.count--
	}
}

func (x *replicaIndex) all() iter.Seq2[proto.ChunkID, *replica] { return x.bucket(0, 1) }

// bucket yields the replicas in one of so many report buckets.
func (x *replicaIndex) bucket(number, buckets uint32) iter.Seq2[proto.ChunkID, *replica] {
	step := min(buckets&-buckets, indexShards) // the greatest common divisor
	return func(yield func(proto.ChunkID, *replica) bool) {
		for shard := number % step; shard < indexShards; shard += step {
			for id, r := range x.shards[shard] {
				if proto.BucketOf(id, buckets) == number && !yield(id, r) {
					return
				}
			}
		}
	}
}
