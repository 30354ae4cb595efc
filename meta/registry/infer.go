package registry

import (
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A new leader knows no replicas, so every bucket of a first report differs. But most hold exactly
// what the log implies: a sound replica of each committed chunk whose chain names the chunkserver. A
// digest that equals the implied one says so as surely as any digest that agrees, and the bucket
// need not be sent. The log alone never makes a replica count.

// IsFirst reports whether a report has digests that Infer could explain.
func (r *Registry) IsFirst(req *pb.BlockReportRequest) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.reporter(req)
	if n == nil || n.reported {
		return false
	}
	for b, digest := range req.Digests {
		if digest != n.digests[b] && digest != 0 {
			return true
		}
	}
	return false
}

// reporter returns the sender of digests, unless they are outdated or malformed. It needs mu.
func (r *Registry) reporter(req *pb.BlockReportRequest) *node {
	n := r.nodes[proto.NodeID(req.Node)]
	if n == nil || !n.registered() || n.incarnation != req.Incarnation || req.Sequence < n.report || len(req.Digests) != Buckets {
		return nil
	}
	return n
}

// inference is one chunkserver's part in Infer.
type inference struct {
	node    *node
	req     *pb.BlockReportRequest
	implied []uint64 // by bucket, from the first
	matches []bool   // likewise
}

// Infer takes in those of count buckets, from first on, whose digests in the reports are the implied
// ones. outlines must be all chunks of these buckets, and the state must not change meanwhile. What
// is known of a replica already stays, and Report then asks for its bucket.
func (r *Registry) Infer(reports []*pb.BlockReportRequest, first, count uint32, outlines []state.Outline) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var byNode []inference
	for _, req := range reports {
		if n := r.reporter(req); n != nil {
			byNode = append(byNode, make([]inference, max(0, int(n.id)+1-len(byNode)))...)
			byNode[n.id] = inference{n, req, make([]uint64, count), make([]bool, count)}
		}
	}
	digests := make([]uint64, len(outlines))
	for i := range outlines {
		o := &outlines[i]
		digests[i] = proto.ReplicaDigest(o.ID, o.Version, 0)
		for at := 0; o.Committed && at < o.Members(); at++ {
			if member := int(o.Member(at)); member < len(byNode) && byNode[member].node != nil {
				byNode[member].implied[proto.BucketOf(o.ID, Buckets)-first] += digests[i]
			}
		}
	}
	for _, in := range byNode {
		for i, digest := range in.implied {
			b := first + uint32(i)
			in.matches[i] = digest == in.req.Digests[b] && in.req.Sequence >= in.node.touched[b] // L5
		}
	}
	learned := false
	for i := range outlines {
		o, bucket := &outlines[i], proto.BucketOf(outlines[i].ID, Buckets)
		before := r.bits(o.ID)
		mask := before
		for at := 0; o.Committed && at < min(o.Members(), proto.MaxReplicas); at++ {
			member := int(o.Member(at))
			if member >= len(byNode) || byNode[member].node == nil || !byNode[member].matches[bucket-first] || mask>>at&1 != 0 {
				continue
			}
			if n := byNode[member].node; !n.hasWordOn(o.ID) {
				mask |= 1 << at
				n.digests[bucket] += digests[i]
				n.counts[bucket]++
			}
		}
		if mask != before {
			r.setBits(o.ID, mask, r.marked[o.ID.Slot()])
			learned = true
		}
	}
	if learned {
		r.learned = r.opts.Now()
	}
}

// hasWordOn reports whether something other than presence is known of a chunk on n. It needs mu.
func (n *node) hasWordOn(id proto.ChunkID) bool {
	if len(n.strays)+len(n.queried)+len(n.claims[0])+len(n.claims[1]) == 0 {
		return false
	}
	_, stray := n.strays[id]
	_, queried := n.queried[id]
	return stray || queried || n.claimed(id)
}

// ReportsAdvance reports whether live chunkservers have yet to finish their first reports, and such
// reports have brought new replicas within that time.
func (r *Registry) ReportsAdvance(within time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.learned.IsZero() || r.opts.Now().Sub(r.learned) >= within {
		return false
	}
	for _, n := range r.ordered {
		if n.alive && !n.reported {
			return true
		}
	}
	return false
}
