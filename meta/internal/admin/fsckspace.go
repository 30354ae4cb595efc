package admin

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A chunkserver looks at the files of its replicas bucket by bucket. If that takes too long, the
// buckets that it has done are a sample.
const (
	spaceBuckets     = 256
	measureWithin    = 10 * time.Second
	parallelMeasures = 64

	// A chunkserver may hold a hundredth more than was counted, and some more for each replica and
	// overall. Its filesystem adds extents and allocates ahead.
	spaceTolerance = 100
	replicaSlack   = 16 << 10
	serverSlack    = 64 << 20
)

// nodeSpace compares the survey with one chunkserver.
type nodeSpace struct {
	node    proto.NodeID
	buckets [spaceBuckets]uint64 // what the survey has counted
	counted uint64               // in those that were measured
	found   *pb.ReplicaSpace     // nil: it has not answered
}

func (n *nodeSpace) excess() uint64 {
	allowed := n.counted + n.counted/spaceTolerance + n.found.GetReplicas()*replicaSlack + serverSlack
	return n.found.GetBytes() - min(n.found.GetBytes(), allowed)
}

// checkSpace compares the space that the report counts with the chunkservers' files. They may hold
// less, because zeros take none. To hold more is a finding only in a cluster that is idle, because
// the state lacks what is being written.
func (f *fsck) checkSpace() error {
	nodes := map[proto.NodeID]*nodeSpace{}
	for _, id := range f.cfg.Nodes.Reclaimers() {
		nodes[id] = &nodeSpace{node: id}
	}
	frozen := f.tree.Snapshot()
	frozen.Survey(f.ctx, func(node proto.NodeID, id proto.ChunkID, bytes uint64) {
		if n := nodes[node]; n != nil {
			n.buckets[proto.BucketOf(id, spaceBuckets)] += bytes
		}
	})
	frozen.Release()
	var all []*nodeSpace
	for _, id := range slices.Sorted(maps.Keys(nodes)) {
		all = append(all, nodes[id])
	}
	syncx.Each(all, parallelMeasures, func(_ int, n *nodeSpace) { f.measure(n) })
	suspects := slices.DeleteFunc(slices.Clone(all), func(n *nodeSpace) bool { return n.excess() == 0 })
	if len(suspects) > 0 && f.isIdle() {
		if err := f.sendExcess(suspects); err != nil {
			return err
		}
	}
	check := &pb.SpaceCheck{}
	for _, n := range all {
		if n.found != nil {
			check.CountedBytes, check.FoundBytes = check.CountedBytes+n.counted, check.FoundBytes+n.found.Bytes
			check.Chunkservers, check.Sampled = check.Chunkservers+1, check.Sampled || n.found.Buckets < spaceBuckets
		}
	}
	f.summary.Space = check
	return f.ctx.Err()
}

func (f *fsck) measure(n *nodeSpace) {
	n.found, n.counted = f.cfg.Commands.Measure(f.ctx, n.node, spaceBuckets, measureWithin), 0
	for _, bytes := range n.buckets[:min(n.found.GetBuckets(), spaceBuckets)] {
		n.counted += bytes
	}
}

// isIdle reports whether nothing has been logged since the state was frozen.
func (f *fsck) isIdle() bool { return f.cfg.Store.Applied() == f.tree.Applied() }

// sendExcess reports the chunkservers whose files neither grow nor shrink meanwhile.
func (f *fsck) sendExcess(suspects []*nodeSpace) error {
	if err := syncx.Sleep(f.ctx, collectWithin); err != nil {
		return err
	}
	for _, n := range suspects {
		before := n.found
		f.measure(n)
		if !f.isIdle() || n.excess() == 0 || n.found.Buckets == before.Buckets && n.found.Bytes != before.Bytes {
			continue
		}
		err := f.send(&pb.FsckFinding{
			Kind: pb.FsckKind_FSCK_ORPHANED,
			Detail: fmt.Sprintf("the replicas on chunkserver %s take %s, but files, snapshots and the trash need only %s",
				f.cfg.Nodes.Name(n.node), humanize.IBytes(n.found.Bytes), humanize.IBytes(n.counted)),
			Remedy: "the master frees unneeded data in the background; if this stays, see the logs of both; nothing is lost",
		})
		if err != nil {
			return err
		}
	}
	return nil
}
