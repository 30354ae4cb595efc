package replica

import (
	"slices"
	"time"

	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

const (
	spanSize   = 16 << 20 // the aligned part of a chunk for which a stream stays with one replica
	streamRead = 64 << 10 // read-ahead makes a stream's reads at least this large
	reordering = 16       // by how many reads those of a stream may be out of order
	maxStreams = 256      // beyond that, the stream that has been idle longest chooses again
)

// stream is a series of sequential reads within one span. Its offsets are in units of streamRead.
type stream struct {
	chunk proto.ChunkID
	span  int64
	node  proto.NodeID
	used  time.Time
	last  int64
	seen  [spanSize / streamRead / 64]uint64 // a bitmap; a repeated offset is another reader's
}

// orderFor is order for a read of n bytes at off. If the read continues a stream, that stream's
// replica comes first, so that one disk reads sequentially.
func (h *health) orderFor(c Chunk, off int64, n int) []pipeline.Hop {
	order := h.order(c.Chain)
	if n < streamRead || len(order) < 2 {
		return order
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	s := h.streamOf(c.Chunk, off, n, now)
	k := slices.IndexFunc(order, func(hop pipeline.Hop) bool { return hop.Node == s.node })
	if k > 0 && !h.node(s.node).until.After(now) {
		hop := order[k]
		copy(order[1:], order[:k])
		order[0] = hop
	}
	s.node = order[0].Node
	return order
}

// streamOf adds a read to the nearest stream that it can continue, or to a new one. It needs h.mu.
func (h *health) streamOf(chunk proto.ChunkID, off int64, n int, now time.Time) *stream {
	span, at := off/spanSize, off%spanSize/streamRead
	word, bit := at/64, uint64(1)<<(at%64)
	idle := slices.IndexFunc(h.streams, func(s *stream) bool { return now.Sub(s.used) <= readTimeout })
	if idle < 0 {
		idle = len(h.streams)
	}
	h.streams = slices.Delete(h.streams, 0, max(idle, len(h.streams)-maxStreams))

	nearest, reach := -1, int64(reordering*n/streamRead)
	for k, s := range h.streams {
		if s.chunk != chunk || s.span != span || s.seen[word]&bit != 0 {
			continue
		}
		if distance := max(at-s.last, s.last-at); distance <= reach {
			nearest, reach = k, distance
		}
	}
	var s *stream
	if nearest < 0 {
		s = &stream{chunk: chunk, span: span}
	} else {
		s = h.streams[nearest]
		h.streams = slices.Delete(h.streams, nearest, nearest+1)
	}
	s.used, s.last = now, at
	s.seen[word] |= bit
	h.streams = append(h.streams, s)
	return s
}

// leave makes a chunk's streams choose again if they use a replica that has failed or been slow.
func (h *health) leave(chunk proto.ChunkID, node proto.NodeID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.streams = slices.DeleteFunc(h.streams, func(s *stream) bool { return s.chunk == chunk && s.node == node })
}
