package meta

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// logIncarnation logs, in the background, an incarnation that a chunkserver has advanced to while
// running, so that an older snapshot of its disks is recognized. logged belongs to the heartbeat
// stream. After a failure the next heartbeat tries again.
func (m *Master) logIncarnation(beat *pb.HeartbeatRequest, logged *atomic.Uint64) {
	if beat.SavedIncarnation <= max(beat.Incarnation, logged.Load()) || m.store.Full() {
		return
	}
	known, ok := m.nodeInfo(proto.NodeID(beat.Node))
	if !ok || !m.admissions.begin(known.Instance) {
		return
	}
	m.tasks.Go(func(context.Context) {
		defer m.admissions.end(known.Instance)
		if !m.nodes.Known(known.ID, beat.Incarnation) {
			return // another process has registered
		}
		step := &state.RegisterNode{Instance: known.Instance, Address: m.nodes.LastAddress(known.ID), Incarnation: beat.SavedIncarnation}
		if _, err := m.store.Propose(step); err == nil || proto.KindOf(err) == proto.OldEpoch {
			logged.Store(beat.SavedIncarnation)
		}
	})
}

// descendsFrom reports whether a chunkserver's directories have seen the logged incarnation. A
// higher start number is not enough: its unregistered starts must follow that one, or include it.
func descendsFrom(req *pb.RegisterDataNodeRequest, logged proto.Incarnation) bool {
	return proto.Incarnation(req.Incarnation).Continues(logged) && (len(req.Starts) == 0 ||
		proto.Incarnation(req.Starts[0]).Continues(logged) || slices.Contains(req.Starts, uint64(logged)))
}
