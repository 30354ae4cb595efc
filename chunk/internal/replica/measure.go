package replica

import (
	"context"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto/pb"
)

// Measure adds up the space of the replicas' files, one report bucket after another until ctx ends.
func (s *Set) Measure(ctx context.Context, buckets uint32) *pb.ReplicaSpace {
	space := &pb.ReplicaSpace{}
	var list []*Replica
	for ; space.Buckets < buckets; space.Buckets++ {
		var bytes uint64
		list = s.appendBucket(list[:0], space.Buckets, buckets)
		for _, r := range list {
			if ctx.Err() != nil {
				return space
			}
			bytes += spaceOf(r)
		}
		space.Bytes, space.Replicas = space.Bytes+bytes, space.Replicas+uint64(len(list))
	}
	return space
}

// spaceOf holds no lock while it waits for the disk.
func spaceOf(r *Replica) uint64 {
	last := r.peek()
	if last.state != present || last.volume.IsHanging() {
		return 0
	}
	return disk.SpaceOf(last.volume.FS(), last.volume.ChunkPath(r.id, r.UUID()))
}
