package chunk

import (
	"testing"

	"github.com/distrifs/distrifs/proto"
)

func TestIndexListsEachReplicaInItsBucket(t *testing.T) {
	var x replicaIndex
	const replicas = 5000
	for i := range replicas {
		x.put(&replica{id: proto.ChunkID(i%7<<32 | i)})
	}
	old, successor := x.get(7), &replica{id: 7}
	x.put(successor)
	if x.remove(old); x.get(7) != successor || x.count != replicas {
		t.Fatalf("after a replacement the index has %d replicas", x.count)
	}
	for _, buckets := range []uint32{1, 3, 48, indexShards, 4 * indexShards} {
		seen := 0
		for number := range buckets {
			for id := range x.bucket(number, buckets) {
				if seen++; proto.BucketOf(id, buckets) != number {
					t.Fatalf("chunk %v is in bucket %d of %d", id, number, buckets)
				}
			}
		}
		if seen != replicas {
			t.Errorf("%d buckets hold %d replicas", buckets, seen)
		}
	}
}
