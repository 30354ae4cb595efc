package meta

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/meta/internal/membership"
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
	reply.Security = m.security.Status()
	if address := m.address.Load(); address != nil {
		reply.Address = *address
	}
	return reply
}

// reportBackups keeps the other masters informed of this one's backups, because any of them may
// have to answer for the cluster.
func (m *Master) reportBackups(ctx context.Context) {
	for m.cfg.BackupDir != "" {
		m.node.SetBackup(m.schedule.Status())
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return
		}
	}
}
