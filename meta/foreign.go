package meta

import (
	"fmt"

	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/meta/internal/freshness"
	"github.com/distrifs/distrifs/meta/internal/state"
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
					"check that the disk is mounted, or move the directory aside and start on a new one with --join %s", hello.Cluster, printable.Word(hello.Address))))
		}
	case !restore.Pending:
		return freshness.Abandoned(hello.Epoch, restore.Epoch)
	case hello.Leads:
		m.fail(proto.E(proto.Busy, "restore into", m.cfg.Dir, fmt.Sprintf(
			"the cluster still has a leader at %q, and a restore would discard its newer data; "+
				"to keep that, start this master on a new directory with --join; to give it up, stop all old masters first", hello.Address)))
	}
	return false
}

// stopReplaced keeps masters that return after a restore from electing a second leader.
func (m *Master) stopReplaced(by string) {
	m.retireReplaced(fmt.Sprintf("the master at %q has replaced this one", by))
}

// retireReplaced ends this master for good. After a restore made by mistake, its directory can be
// restored in turn.
func (m *Master) retireReplaced(evidence string) {
	reason := "the cluster has been restored, and " + evidence
	if err := m.store.Group().RetireReplaced(m.cluster, reason); err != nil {
		m.fail(proto.E(proto.WrongCluster, "serve", m.cfg.Dir, fmt.Sprintf("%s; that could not be recorded: %v", reason, err)))
	}
}

// witnesses counts the chunkservers in contact that work for a master restored after this one's last
// epoch. A member that has no state yet, or is itself being restored, is not judged.
func (m *Master) witnesses() int {
	if epoch := m.store.Config().Epoch; epoch != 0 {
		if count := m.watchers.RestoredAfter(epoch); count > 0 && !m.store.LastRestore().Pending {
			return count
		}
	}
	return 0
}

// checkWitnesses retires this master once it cannot have a majority of the chunkservers again. Fewer
// witnesses only keep it from serving until that majority is here (freshness.Config.Disputed), so that
// a restore that has taken a few chunkservers by mistake cannot end the real group.
func (m *Master) checkWitnesses() {
	count, inService := m.witnesses(), 0
	if count == 0 {
		return
	}
	m.store.Read(func(st *state.State) {
		for _, n := range st.Nodes() {
			if !n.Decommissioned {
				inService++
			}
		}
	})
	if 2*count >= inService {
		m.retireReplaced("its chunkservers work for the master that has replaced this one")
	}
}
