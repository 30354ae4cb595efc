package meta

import (
	"github.com/distrifs/distrifs/meta/internal/admin"
	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/chunklock"
	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/datanode"
	"github.com/distrifs/distrifs/meta/internal/gc"
	"github.com/distrifs/distrifs/meta/internal/repair"
	"github.com/distrifs/distrifs/meta/internal/task"
)

// storage is the part of a term that manages chunks and chunkservers.
type storage struct {
	commands   *command.Sender
	chunkLocks *chunklock.Table
	safeMode   *datanode.SafeMode
	capacity   *datanode.Capacity
	repairWake chan struct{}
	collector  *gc.Collector
	chains     *chain.Manager
	datanodes  *datanode.Service

	// These also depend on the leases, which depend on chains.
	reaper  *gc.Reaper
	repairs *repair.Scheduler
	admin   *admin.Service
}

func (s *storage) wakeRepair() { task.Notify(s.repairWake) }

// newStorage builds what does not depend on the leases.
func (m *Master) newStorage() {
	cfg := &m.cfg
	m.commands = &command.Sender{
		Nodes: m.nodes, Cluster: m.cluster, Log: m.log, Timeout: cfg.OrderTimeout, CopyTimeout: cfg.CopyTimeout,
	}
	m.chunkLocks, m.repairWake = &chunklock.Table{}, make(chan struct{}, 1)
	m.safeMode = datanode.NewSafeMode(m.store, m.nodes, m.log, cfg.Now, cfg.SafeMode)
	m.capacity = datanode.NewCapacity(m.nodes, m.cluster)
	m.collector = gc.New(gc.Config{
		Store: m.store, Nodes: m.nodes, Commands: m.commands, Locks: m.chunkLocks, Sessions: m.sessions,
		Log: m.log, Done: m.tasks.Done(), InSafeMode: m.safeMode.Active, Confirmed: m.freshness.IsConfirmed,
		UpdateCapacity: m.capacity.Update, SurplusEvery: cfg.RepairEvery,
	})
	m.chains = chain.New(chain.Config{
		Store: m.store, Tasks: m.tasks, Nodes: m.nodes, Commands: m.commands, Locks: m.chunkLocks,
		Sessions: m.sessions, Reclaimer: m.collector, Log: m.log, Now: cfg.Now,
		RepairWake: m.repairWake, LengthRecovered: m.tombstones.NoteLengthRecovery,
		DeadAfter: cfg.DeadAfter, RepairDelay: cfg.RepairDelay, RetryEvery: cfg.RepairEvery,
	})
	if m.tombstones.Inherited() { // the previous term may not have fenced their writes
		m.chains.SuspectAllFiles()
	}
	m.datanodes = datanode.New(datanode.Config{
		Store: m.store, Tasks: m.tasks, Nodes: m.nodes, Commands: m.commands, Capacity: m.capacity,
		Freshness: m.freshness, Levels: m.levels, Log: m.log, Now: cfg.Now, Dial: cfg.Dial,
		Orphaned: m.collector.Orphaned, RepairWake: m.repairWake,
		Heartbeat: cfg.Heartbeat, Report: cfg.Report, DeadAfter: cfg.DeadAfter,
	})
}

// newMaintenance builds the rest of storage.
func (m *Master) newMaintenance() {
	cfg := &m.cfg
	m.reaper = &gc.Reaper{
		Store: m.store, Nodes: m.nodes, Sessions: m.sessions, Leases: m.leases, Tombstones: m.tombstones,
		HasWriter: m.chains.HasWriter, Log: m.log, Now: cfg.Now, Grace: cfg.Grace,
	}
	m.repairs = repair.New(repair.Config{
		Store: m.store, Nodes: m.nodes, Commands: m.commands, Locks: m.chunkLocks, Chains: m.chains,
		Log: m.log, Now: cfg.Now, Wake: m.repairWake,
		InSafeMode: m.safeMode.Active, IsOpen: m.sessions.IsOpen, Recall: m.leases.Recall,
		ScanEvery: cfg.RepairEvery, DeadAfter: cfg.DeadAfter, Delay: cfg.RepairDelay, Quiet: cfg.Quiet,
		Heartbeat: cfg.Heartbeat, Streams: cfg.RepairStreams, Rate: cfg.RepairRate,
	})
	m.admin = admin.New(admin.Config{
		Store: m.store, Nodes: m.nodes, Locks: m.chunkLocks, Chains: m.chains, Repair: m.repairs, Collector: m.collector,
		Log: m.log, Now: cfg.Now, RepairWake: m.repairWake, AcceptedStale: m.freshness.AcceptedStale(),
		InSafeMode: m.safeMode.Active, IsOpen: m.sessions.IsOpen, Recall: m.leases.Recall,
	})
}

// run starts the background loops.
func (s *storage) run(tasks *task.Group) {
	tasks.Go(s.datanodes.Run)
	tasks.Go(s.chains.Run)
	tasks.Go(s.collector.Run)
	tasks.Go(s.reaper.Run)
	tasks.Go(s.repairs.Run)
}
