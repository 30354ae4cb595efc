package openfile

import (
	"sync"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A close may return before its data is stored only if the chunkservers have space for it, because
// mv removes its source afterwards. The master gives each session a share of the free space, from
// reports that lag the writes. So the share must hold all that is buffered or was stored recently.

const (
	// reportLag bounds the time until a write shows in the share: chunkservers measure their disks
	// every second, and the master divides the space as often.
	reportLag = 3 // seconds
	// extentOverhead allows for the footer and checksums of a replica that an extent creates.
	extentOverhead = 3 * proto.BlockSize
)

// recentWrites sums the bytes that were stored during the last reportLag. Its mutex is a leaf.
type recentWrites struct {
	mu      sync.Mutex
	origin  time.Time
	seconds [reportLag + 1]struct{ number, bytes int64 }
}

// add counts bytes, and returns the sum and that of the busiest second.
func (r *recentWrites) add(bytes int64) (sum, peak int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := int64(time.Since(r.origin) / time.Second)
	current := &r.seconds[now%int64(len(r.seconds))]
	if current.number != now {
		current.number, current.bytes = now, 0
	}
	current.bytes += bytes
	for _, second := range r.seconds {
		if now-second.number <= reportLag {
			sum, peak = sum+second.bytes, max(peak, second.bytes)
		}
	}
	return sum, peak
}

// hasHeadroom reports whether space for the file's buffered data is assured. i.mu is held.
func (i *Inode) hasHeadroom() bool {
	headroom := i.Session.Headroom()
	// The buffer is read first, so that an extent that is stored meanwhile is not missed.
	need := i.table.dirty.Used() + maxPendingCloses*extentOverhead
	stored, _ := i.table.recent.add(0)
	need += stored
	return !i.anyStream(func(st *stream) bool {
		return st.isBuffering() && st.share(headroom) < uint64(need)
	})
}

// share returns the least share among the chunkservers that may get the stream's data.
func (st *stream) share(headroom *pb.Headroom) uint64 {
	if !st.working {
		st.takeCachedChunk()
	}
	least := headroom.GetBytes()
	if st.loc.Chunk == 0 || st.loc.Shared || st.stale || st.failure != nil { // its chain is still to be chosen
		for _, bytes := range headroom.GetLess() {
			least = min(least, bytes)
		}
		return least
	}
	for _, hop := range st.loc.Chain {
		if bytes, listed := headroom.GetLess()[uint32(hop.Node)]; listed {
			least = min(least, bytes)
		}
	}
	return least
}
