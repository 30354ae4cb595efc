package pipeline

import (
	"context"
	"fmt"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
)

// The servers of a chain cannot raise their fences at the same instant, and a write that one of
// them refuses after another has applied it breaks the chain. So there are two limits. The master
// first raises that for clients everywhere, and waits until the writes that got in have ended. Only
// then does it raise that for forwarded writes, which stops whatever a paused or partitioned head
// may still send.

// SetFence sets the lowest fence number of a write from a client, and of a forwarded one. A write
// that is below the second when its turn comes fails too.
func (s *Server) SetFence(clients, forwarded proto.Fence) {
	s.clientFence.Store(uint32(clients))
	s.forwardedFence.Store(uint32(forwarded))
}

// below reports whether r changes a chunk with a fence number below limit. Shards are written only
// by chunkservers, which have no location.
func (r *request) below(limit proto.Fence) bool {
	return r.fence < limit && r.kind != kindSync && !r.version.OfShard()
}

// checkFence runs under the shard's lock, so AwaitFence finds every write that passed an older limit.
func (s *Server) checkFence(r *request) error {
	limit := &s.clientFence
	if r.flags&flagForwarded != 0 {
		limit = &s.forwardedFence
	}
	if fence := proto.Fence(limit.Load()); r.below(fence) {
		return r.refusal(proto.TokenRefused, fmt.Sprintf("the location predates a snapshot: its fence is %d, not %d", r.fence, fence))
	}
	return nil
}

// errOvertaken is the result of a write that the fence stopped after some replica may have applied
// it. Unlike TokenRefused it calls for a new version, and unlike ChainBroken it accuses nobody.
func errOvertaken(r *request) error {
	return r.refusal(proto.WrongVersion, "a snapshot overtook the write; a newer version is required")
}

// PendingWrite names a chunk with a write that has not ended, or that has left its replicas different.
type PendingWrite struct {
	Chunk   uuid.UUID
	Version proto.Version
}

// AwaitFence waits until the writes below a fence number have ended here and downstream. It returns
// the broken chunks and, if ctx ends first, those with such writes. Call SetFence first, or more may
// arrive.
func (s *Server) AwaitFence(ctx context.Context, fence proto.Fence) (pending []PendingWrite) {
	for i := range s.shards {
		for {
			left, changed := s.shards[i].pendingBelow(fence)
			if changed == nil || ctx.Err() != nil {
				pending = append(pending, left...)
				break
			}
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	}
	return pending
}

// pendingBelow also returns a channel that is closed when a write of one of those chunks ends.
func (sh *shard) pendingBelow(fence proto.Fence) (pending []PendingWrite, changed <-chan struct{}) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for chunk, o := range sh.orders {
		if o.broken != nil {
			pending = append(pending, PendingWrite{chunk, o.broken.version})
		}
		var newest *request
		for r := o.first; r != nil; r = r.next {
			if r.below(fence) && (newest == nil || r.version > newest.version) {
				newest = r
			}
		}
		if newest != nil {
			pending, changed = append(pending, PendingWrite{chunk, newest.version}), o.nextChange()
		}
	}
	return pending, changed
}
