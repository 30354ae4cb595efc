package meta

import (
	"context"
	"sync/atomic"

	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// logIncarnation logs, in the background, an incarnation that a chunkserver has advanced to while
// running, so that an older snapshot of its disks is recognized. logged belongs to the heartbeat
// stream. After a failure the next heartbeat tries again.
func (m *Master) logIncarnation(beat *pb.HeartbeatRequest, logged *atomic.Uint64) {
	if beat.SavedIncarnation <= max(beat.Incarnation, logged.Load()) || m.logFull() {
		return
	}
	known, ok := m.nodeInfo(proto.NodeID(beat.Node))
	if !ok || !m.admissions.begin(known.Instance) {
		return
	}
	m.run(func(context.Context) {
		defer m.admissions.end(known.Instance)
		if !m.nodes.Known(known.ID, beat.Incarnation) {
			return // another process has registered
		}
		step := &state.RegisterNode{Instance: known.Instance, Address: m.nodes.LastAddress(known.ID), Incarnation: beat.SavedIncarnation}
		if _, err := m.propose(step); err == nil || proto.KindOf(err) == proto.OldEpoch {
			logged.Store(beat.SavedIncarnation)
		}
	})
}
