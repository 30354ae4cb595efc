package meta

import (
	"fmt"

	"github.com/distrifs/distrifs/meta/internal/freshness"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// checkForeign decides who gives way when this master has the address of another group's member.
// It reports whether a restore has replaced that group.
func (m *Master) checkForeign(hello *pb.PeerHello) (replaced bool) {
	restore := m.store.LastRestore()
	switch {
	case hello.Cluster != m.cluster.String():
		// A cluster that has chunkservers or other masters is one in its own right.
		if !m.store.HasChunkservers() && m.store.Group().Identity().Group == 0 {
			m.fail(proto.E(proto.WrongCluster, "serve", m.cfg.Dir, fmt.Sprintf(
				"the masters of cluster %q expect a member at this address, but the directory was empty and a new cluster was created in it; "+
					"check that the disk is mounted, or empty the directory and start with --join %q", hello.Cluster, hello.Address)))
		}
	case !restore.Pending:
		return freshness.Abandoned(hello.Epoch, restore.Epoch)
	case hello.Leads:
		m.fail(proto.E(proto.Busy, "restore into", m.cfg.Dir, fmt.Sprintf(
			"the cluster still has a leader at %q, and a restore would discard its newer data; "+
				"replace this master with --join and an empty directory, or stop all old masters first", hello.Address)))
	}
	return false
}

// stopReplaced keeps masters that return after a restore from electing a second leader. The
// directory is not marked, so that a restore made by mistake cannot disable the real group.
func (m *Master) stopReplaced(by string) {
	m.fail(proto.E(proto.WrongCluster, "serve", m.cfg.Dir, fmt.Sprintf(
		"the cluster has been restored, and the master at %q has replaced this one; start with an empty directory and --join %q", by, by)))
}
