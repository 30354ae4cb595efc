package consensus

import (
	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/proto/pb"
)

// SetBackup describes this member's scheduled backups in its next reports.
func (n *Node) SetBackup(status *pb.BackupStatus) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.own = protobuf.CloneOf(n.own)
	n.own.Backup = status
}

// SetCheckpointFault says in this member's next reports why its last checkpoint failed. Unlike the
// fault of Tick, that does not keep it from leading.
func (n *Node) SetCheckpointFault(fault string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if fault != n.own.CheckpointFault {
		n.own = protobuf.CloneOf(n.own)
		n.own.CheckpointFault = fault
	}
}

// Backup describes the member's scheduled backups, or returns nil if it has reported none. Its
// newest one keeps aging while the member is silent.
func (m MemberState) Backup() *pb.BackupStatus {
	status := protobuf.CloneOf(m.Report.GetBackup())
	if status.GetFile() != "" {
		status.AgeSeconds += uint64(m.ReportAge.Seconds())
	}
	return status
}
