package meta

import (
	"fmt"
	"slices"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// An operator who has lost the newest directory can accept a stale one (Config.AcceptStaleDir).
// The master then reissues ids that the lost records had issued. To keep files from mixing,
// earlier clients are refused, and each chunkserver first quarantines the replicas that the
// accepted state does not place on it.

// lostEpochs advances an epoch by 65,536 starts, past those of the lost directory: chunkservers
// obey no lower epoch than they have seen.
const lostEpochs proto.Epoch = 1 << 36

// acceptsStaleDir reports whether this start accepts the directory. The option names an epoch of
// the refused directory, so one left in a unit file cannot accept another copy later.
func (m *Master) acceptsStaleDir(history epochHistory) (bool, error) {
	named := m.cfg.AcceptStaleDir
	if named == 0 {
		return false, nil
	}
	if !slices.ContainsFunc(history, func(s epochStart) bool { return s.epoch == named }) {
		return false, proto.E(proto.Invalid, "start master", m.cfg.Dir, fmt.Sprintf(
			"--accept-stale-dir %d does not name this directory: start without it and see 'distrifs status'", named))
	}
	if named < history.lastAccepted() {
		return false, nil
	}
	m.log.Warn("accepting a stale directory: all later changes are lost; run 'distrifs fsck'",
		"dir", m.cfg.Dir, "last_record", m.logIndex())
	return true, nil
}

// abandonedEpoch reports whether an epoch precedes the acceptance of a stale directory.
func (m *Master) abandonedEpoch(epoch uint64) bool {
	return epoch != 0 && proto.Epoch(epoch) < m.history.lastAccepted()
}

// reconcile names the replicas that a chunkserver must quarantine before it registers. This is
// exact however late it arrives: no chunk is placed on it until then.
func (m *Master) reconcile(req *pb.RegisterDataNodeRequest) (*pb.RegisterDataNodeReply, error) {
	if req.Levels == nil {
		return nil, proto.E(proto.Unavailable, "register chunkserver", req.Address,
			"the master has accepted a stale directory, which this chunkserver's version cannot handle: upgrade it")
	}
	quarantine := slices.DeleteFunc(req.Reconcile, func(id uint64) bool {
		chunk, live := m.machine.chunk(proto.ChunkID(id))
		return live && slices.Contains(chunk.Chain, proto.NodeID(req.Node))
	})
	return &pb.RegisterDataNodeReply{
		Reconciliation: &pb.Reconciliation{Quarantine: quarantine, Position: m.logPosition()},
	}, nil
}
