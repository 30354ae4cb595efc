package meta

import (
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/meta/wal"
)

var _ wal.Prioritizer = (*machine)(nil)

// Essential names the commands that a full log disk does not refuse. Any other command has a
// caller that can take ENOSPC without losing anything.
func (*machine) Essential(op uint8) bool {
	switch state.Op(op) {
	case state.OpAssignChunks, state.OpTakeClone, state.OpCommit, state.OpCommitGrowing:
		return true // they complete writes that have already returned
	case state.OpSetChain, state.OpEndSession:
		return true // they fence failed chunkservers and clients
	case state.OpBeginEpoch, state.OpRegisterNode, state.OpOpenSession:
		return true // without them a restarted process cannot even read
	case state.OpReap, state.OpDropAssigned:
		return true // they free chunks, which may be on the same disk
	}
	return false
}

func (m *Master) logFull() bool { return m.group.Status().Full != nil }
