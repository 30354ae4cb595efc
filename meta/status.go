package meta

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/hardware"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/coherence"
	"github.com/distrifs/distrifs/meta/internal/membership"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto/pb"
)

// addOwnStatus adds to a term's status what the process knows.
func (m *Master) addOwnStatus(reply *pb.StatusReply) *pb.StatusReply {
	view := m.node.View()
	reply.Version, reply.Masters = m.cfg.Version, membership.Status(view, m.ownAddress())
	for i, member := range view.Members {
		if member.ID == view.Self && reply.Backup.GetDir() != "" {
			reply.Masters[i].Backup = reply.Backup
		} else {
			reply.Masters[i].Backup = member.Backup()
		}
	}
	if t, _ := m.currentTerm(); t != nil {
		reply.StoredBackup = t.backups.Status(reply.Nodes)
	}
	reply.Security = m.security.Status()
	reply.Connections = uint32(m.security.Gate().Count())
	reply.ClientLimits = &pb.ClientLimits{
		Connections: uint32(m.cfg.MaxConnections), Leases: uint64(coherence.MaxLeases(m.cfg.Memory)),
		Sessions: state.MaxSessions, SessionsPerIdentity: session.MaxPerIdentity,
	}
	if address := m.address.Load(); address != nil {
		reply.Address = *address
	}
	return reply
}

func (m *Master) reportHardware() {
	if info, err := disk.Describe(m.cfg.FS, m.cfg.Dir); err == nil && info.Device != 0 {
		m.node.SetHardware(hardware.Of(m.cfg.Dir, info.Device))
	}
}

// reportSaves keeps the other masters informed of this one's backups and checkpoints, because any of
// them may have to answer for the cluster.
func (m *Master) reportSaves(ctx context.Context) {
	for {
		if m.cfg.BackupDir != "" {
			m.node.SetBackup(m.schedule.Status())
		}
		fault := ""
		if err := m.store.Status().CheckpointError; err != nil {
			fault = printable.Valid(err.Error())
		}
		m.node.SetCheckpointFault(fault)
		if syncx.Sleep(ctx, time.Second) != nil {
			return
		}
	}
}
