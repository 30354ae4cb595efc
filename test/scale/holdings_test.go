package scale

import (
	"iter"
	"sync"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// holdings are the replicas of a simulated chunkserver: those of the layout at version 1, and the
// differences from that. Version 0 stands for no replica.
type holdings struct {
	index int

	mu      sync.Mutex // protects the fields below
	layout  layout
	changed map[proto.ChunkID]proto.Version
	count   int
	digests []uint64 // for the number of buckets that was last asked for
}

// reset replaces the replicas by those of a layout.
func (h *holdings) reset(l layout) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.layout, h.changed, h.count, h.digests = l, map[proto.ChunkID]proto.Version{}, 0, nil
	for range l.chunksOf(h.index) {
		h.count++
	}
}

func (h *holdings) len() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.count
}

func (h *holdings) version(id proto.ChunkID) proto.Version {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.versionLocked(id)
}

func (h *holdings) versionLocked(id proto.ChunkID) proto.Version {
	if v, ok := h.changed[id]; ok || !h.layout.placed(h.index, id) {
		return v
	}
	return 1
}

// update gives a replica the version that decide returns for its present one, unless that fails.
func (h *holdings) update(id proto.ChunkID, decide func(proto.Version) (proto.Version, error)) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	before := h.versionLocked(id)
	after, err := decide(before)
	if err == nil && after != before {
		h.changed[id] = after
		h.tally(id, before, -1)
		h.tally(id, after, 1)
	}
	return err
}

func (h *holdings) tally(id proto.ChunkID, v proto.Version, sign int) {
	if v == 0 {
		return
	}
	if h.count += sign; h.digests != nil {
		h.digests[proto.BucketOf(id, uint32(len(h.digests)))] += uint64(sign) * proto.ReplicaDigest(id, v, 0)
	}
}

// all yields the replicas under the lock.
func (h *holdings) all() iter.Seq2[proto.ChunkID, proto.Version] {
	return func(yield func(proto.ChunkID, proto.Version) bool) {
		h.mu.Lock()
		defer h.mu.Unlock()
		for id := range h.layout.chunksOf(h.index) {
			if _, differs := h.changed[id]; !differs && !yield(id, 1) {
				return
			}
		}
		for id, v := range h.changed {
			if v != 0 && !yield(id, v) {
				return
			}
		}
	}
}

func (h *holdings) digestsOf(buckets uint32) []uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.digests) != int(buckets) {
		h.digests, h.count = make([]uint64, buckets), 0
		for id := range h.layout.chunksOf(h.index) {
			if _, differs := h.changed[id]; !differs {
				h.tally(id, 1, 1)
			}
		}
		for id, v := range h.changed {
			h.tally(id, v, 1)
		}
	}
	return append([]uint64(nil), h.digests...)
}

// list returns as many of the wanted buckets as one message takes, and at least one.
func (h *holdings) list(wanted []uint32, buckets uint32) (listed []*pb.Bucket) {
	const perMessage = 20_000 // replicas, as in a real chunkserver
	h.mu.Lock()
	defer h.mu.Unlock()
	byNumber := make([]*pb.Bucket, buckets)
	fit := max(1, perMessage*int(buckets)/max(1, h.count))
	for _, number := range wanted[:min(len(wanted), fit)] {
		b := &pb.Bucket{Bucket: number}
		for id := proto.ChunkID(number); id <= proto.ChunkID(h.layout.files); id += proto.ChunkID(buckets) {
			if !h.layout.placed(h.index, id) {
				continue
			}
			if _, differs := h.changed[id]; !differs {
				b.Replicas = append(b.Replicas, replicaState(id, 1))
			}
		}
		byNumber[number], listed = b, append(listed, b)
	}
	for id, v := range h.changed {
		if b := byNumber[proto.BucketOf(id, buckets)]; b != nil && v != 0 {
			b.Replicas = append(b.Replicas, replicaState(id, v))
		}
	}
	return listed
}

func replicaState(id proto.ChunkID, v proto.Version) *pb.ReplicaState {
	if v == 0 {
		return nil
	}
	return &pb.ReplicaState{Chunk: uint64(id), Version: uint64(v), Length: fileSize}
}
