package meta

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/backup"
	"github.com/distrifs/distrifs/meta/internal/activity"
	"github.com/distrifs/distrifs/meta/internal/admin"
	"github.com/distrifs/distrifs/meta/internal/aging"
	"github.com/distrifs/distrifs/meta/internal/backups"
	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/chunklock"
	"github.com/distrifs/distrifs/meta/internal/coding"
	"github.com/distrifs/distrifs/meta/internal/coherence"
	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/datanode"
	"github.com/distrifs/distrifs/meta/internal/durability"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/feature"
	"github.com/distrifs/distrifs/meta/internal/fence"
	"github.com/distrifs/distrifs/meta/internal/freshness"
	"github.com/distrifs/distrifs/meta/internal/gc"
	"github.com/distrifs/distrifs/meta/internal/membership"
	"github.com/distrifs/distrifs/meta/internal/mirror"
	"github.com/distrifs/distrifs/meta/internal/paths"
	"github.com/distrifs/distrifs/meta/internal/policy"
	"github.com/distrifs/distrifs/meta/internal/quota"
	"github.com/distrifs/distrifs/meta/internal/reach"
	"github.com/distrifs/distrifs/meta/internal/reconcile"
	"github.com/distrifs/distrifs/meta/internal/repair"
	"github.com/distrifs/distrifs/meta/internal/scrub"
	"github.com/distrifs/distrifs/meta/internal/security"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/snapshot"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/timeouts"
	"github.com/distrifs/distrifs/meta/internal/trash"
	"github.com/distrifs/distrifs/meta/internal/treeremoval"
	"github.com/distrifs/distrifs/meta/internal/writeback"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

const (
	// minRoom is the free space that a disk needs to be given a chunk, unless chunks are smaller.
	// Most files are much smaller than a chunk.
	minRoom = 2 << 20
	// chunkserverWait bounds how long a new term waits for the chunkservers' verdict on its
	// directory. It covers several reconnection attempts.
	chunkserverWait = time.Second
	// failoverWait replaces it in a group. A majority has vouched for the log, and chunkservers
	// that run come at once, because they watch all masters.
	failoverWait = 150 * time.Millisecond
	// openIdle is how many times Config.Quiet a chunk must be idle before it is erasure-coded, if its
	// file is open for writing. Clients commit such files every few seconds.
	openIdle = 6
)

// term is everything that lives for one term of leadership. It is built from the store and the
// configuration alone, so a new term is a restart without loading.
type term struct {
	store *store.Store // bound to the leadership
	epoch proto.Epoch
	tasks *syncx.Group   // background goroutines; canceled when the term begins to close
	calls sync.WaitGroup // running RPC handlers

	freshness  *freshness.Guard
	timeouts   *timeouts.Keeper
	sessions   *session.Table
	tombstones *session.Tombstones
	aging      *aging.Clock
	meter      *activity.Meter
	day        *activity.Day
	mounts     *activity.Mounts
	diskLoad   *activity.Disks
	nodes      *registry.Registry
	levels     *feature.Levels
	fence      *fence.Fence
	commands   *command.Sender
	chunkLocks chunklock.Table
	safeMode   *datanode.SafeMode
	reconciler *reconcile.Reconciler
	capacity   *datanode.Capacity
	repairWake chan struct{}
	collector  *gc.Collector
	prober     *reach.Prober
	chains     *chain.Manager
	durability *durability.Service
	datanodes  *datanode.Service
	leases     *coherence.Leases
	locks      *coherence.Locks
	footprints *coherence.Footprints
	writeback  *writeback.Service
	quotas     *quota.Lender
	volumes    *quota.Reporter
	reflinks   session.Reflinks
	reaper     *gc.Reaper
	coding     *coding.Manager
	repairs    *repair.Scheduler
	scrub      *scrub.Service
	policies   *policy.Service
	snapshots  *snapshot.Service
	trash      *trash.Service
	trees      *treeremoval.Service
	mirrors    *mirror.Service
	members    *membership.Service
	security   *security.Service
	backups    *backups.Distributor
	eventPaths *paths.Cache
	smallest   atomic.Pointer[masterMemory]

	// The RPC handlers, by topic.
	lookupService
	namespaceService
	attrService
	openService
	dataService
	coherenceService
	sessionService
	adminService
	backupService
}

// process is what a term shares with the other terms of its master, besides the store.
type process struct {
	schedule    *backup.Schedule
	address     func() string
	hardToReach func() bool
	security    *security.Keeper
	events      *activity.Events
	day         *activity.Day
	disputed    func() bool
}

// newTerm logs a new epoch, rebuilds the soft state and starts the background loops.
func newTerm(st *store.Store, cfg *Config, p process) (*term, error) {
	t := &term{store: st, tasks: syncx.NewGroup(), repairWake: make(chan struct{}, 1), day: p.day}
	wait := chunkserverWait
	if len(st.Group().Node().View().Membership.Voters()) > 1 {
		wait = failoverWait
	}
	var err error
	t.freshness, err = freshness.Begin(st, t.tasks, freshness.Config{
		FS: cfg.FS, Dir: cfg.Dir, Logger: cfg.Logger, Disputed: p.disputed, Dial: cfg.Dial,
		Wait: min(wait, cfg.DeadAfter/2, cfg.SessionTimeout/2),
	})
	if err == nil { // not earlier: a record would lengthen the old epoch, and could hide a stale directory
		err = feature.Migrate(st, cfg.Logger)
	}
	if err == nil {
		own := state.Timeouts{Lease: cfg.LeaseTime, Session: cfg.SessionTimeout, DeadAfter: cfg.DeadAfter}
		t.timeouts, err = timeouts.Begin(st, own, cfg.Now)
	}
	if err == nil {
		err = p.security.BeginTerm(st)
	}
	if err != nil {
		t.tasks.Stop()
		return nil, err
	}
	cluster := st.Config()
	t.epoch = cluster.Epoch
	t.members = membership.New(membership.Config{
		Group: st.Group(), Lead: st.Leadership(), Cluster: cluster.Cluster, Log: cfg.Logger,
		Address: p.address, Admit: t.admitMaster, AuditEvery: cfg.AuditEvery,
		Replacing: func(ctx context.Context, previous, joiner uint64) error {
			return t.security.HandOn(ctx, t.group(), previous, joiner)
		},
	})
	t.buildPeers(cfg, cluster)
	t.fence, err = fence.Begin(fence.Config{Store: st, Nodes: t.nodes, Now: cfg.Now})
	if err != nil {
		t.tasks.Stop()
		return nil, err
	}
	p.events.NameNodes(t.nodes.Name)
	t.eventPaths = &paths.Cache{Source: st, Tasks: t.tasks, Now: cfg.Now}
	t.buildChunks(cfg, cluster)
	t.buildCoherence(cfg)
	t.buildMaintenance(cfg)
	t.buildSnapshots(cfg)
	t.buildServices(cfg, cluster, p)
	t.buildSecurity(cfg, p.security)
	t.backups = t.newDistributor(cfg, p.security)

	t.followMemory(cfg)
	st.Observe(t.applied)
	t.tasks.Go(t.aging.Run)
	t.tasks.Go(t.backups.Run)
	t.tasks.Go(t.prober.Run)
	t.tasks.Go(t.durability.Run)
	t.tasks.Go(t.scrub.Run)
	t.tasks.Go(t.newTrimmer(cfg).Run)
	t.tasks.Go(t.snapshots.Free)
	t.tasks.Go(t.snapshots.Schedule)
	for _, loop := range []func(context.Context){
		t.expireSessions, t.datanodes.Run, t.chains.Run, t.collector.Run, t.reaper.Run, t.repairs.Run, t.sampleLoad,
		t.policies.Run, t.reconciler.Run, t.members.Run, t.security.Run, func(ctx context.Context) { t.timeouts.Run(ctx, t.leases.Any) },
		t.reaper.ExpireTrash, t.keepFollowingGroup,
		t.footprints.Run, t.leases.RecoverAnnounced,
	} {
		t.tasks.Go(loop)
	}
	event.Leading(cfg.Logger, "cluster", cluster.Cluster, "start", cluster.Epoch.Start(), "dir", cfg.Dir,
		"chunk_size", cluster.ChunkSize, "replicas", cluster.Replicas, "min_replicas", cluster.MinReplicas)
	return t, nil
}

// close ends the term's streams and goroutines. When it returns, everything that the term proposed
// is answered and the term will not touch the store again. No call may enter once it has begun.
func (t *term) close() {
	t.tasks.Cancel()
	t.calls.Wait() // first, because handlers start tasks and submit write-back
	t.tasks.Stop()
	t.writeback.Close()
}

// applied keeps the soft state in step with the log. It runs under the store's write lock, so no
// reader sees a change without its consequences, such as a chain without its replicas.
func (t *term) applied(st *state.State, c state.Command, before []state.Chunk, r *state.Result) {
	if r.Repeated {
		return
	}
	t.freshness.Applied(c, r)
	t.collector.NoteLost(r.Freed, func(c state.Chunk) bool { return t.repairs.IsMissing(st, c) })
	t.collector.Freed(r.Freed)
	t.chains.Applied(c, before, r)
	t.coding.Applied(c)
	t.backups.Applied(c, st.Applied())
	if r.Kind != proto.OK {
		return
	}
	t.tombstones.Applied(st, c)
	t.scrub.Applied(st, c)
	t.sessions.Applied(c, r)
	effects := state.EffectsOf(c)
	t.leases.Applied(st, &effects)
	if effects.Commit != nil && st.HasPolicies() {
		t.repairs.NoteWrites(st, effects.Commit)
	}
	if len(effects.Reaps) > 0 {
		t.leases.Forget(effects.Reaps)
	}
	if effects.ChangesQuotas {
		t.quotas.QuotasChanged(st, effects.QuotaVolume, r.Raised)
	}
	if r.Ended {
		path, uid := state.RemovedBy(st, c)
		event.SettingsEnded(t.sessionService.cfg.Logger, path, uid)
	}
	if effects.SplitsVolume {
		t.quotas.VolumeSplit(st, r.Attr.Volume)
	}
	if effects.ChangesPolicy {
		t.capacity.SetDefault(st.DefaultPolicy())
	}
	if effects.Operates != nil {
		for _, info := range st.Nodes() {
			if info.ID == effects.Operates.Node {
				t.nodes.Operate(info)
			}
		}
	}
}

// inSafeMode reports whether repair and deletion must wait for reports.
func (t *term) inSafeMode() bool {
	if active, applies := t.reconciler.SafeMode(); applies {
		return active
	}
	return t.safeMode.Active()
}

// buildPeers loads the logged sessions and chunkservers. None has been heard from yet.
func (t *term) buildPeers(cfg *Config, cluster state.Config) {
	clock := session.NewClock(cfg.Now)
	t.sessions = session.NewTable(t.store, clock)
	t.meter = activity.NewMeter(t.sessions, cfg.Now)
	t.mounts, t.diskLoad = activity.NewMounts(t.sessions, cfg.Now), activity.NewDisks(cfg.Now)
	t.tombstones = session.LoadTombstones(t.store, cfg.Now, cfg.Logger)
	t.aging = aging.New(aging.Config{
		Store: t.store, Log: cfg.Logger, Wall: cfg.Now, Monotonic: boottime.Now, Tombstones: t.tombstones.Sessions,
	})
	t.store.Read(func(st *state.State) {
		t.nodes = registry.New(registry.Options{
			Now: clock.Now, DeadAfter: cfg.DeadAfter, Recent: cfg.Quiet, MinRoom: min(cluster.ChunkSize, minRoom),
			Inherited: t.timeouts.Inherited().DeadAfter, ChunkSize: cluster.ChunkSize,
		}, st.Nodes())
		for _, info := range st.Nodes() {
			t.nodes.SetSite(info.ID, st.Site(info.ID))
		}
		t.capacity = datanode.NewCapacity(t.nodes, st.DefaultPolicy())
	})
	t.levels = feature.New(t.store, t.nodes, t.sessions, t.members, cfg.Logger)
}

func (t *term) buildChunks(cfg *Config, cluster state.Config) {
	t.commands = &command.Sender{
		Nodes: t.nodes, Cluster: cluster, Log: cfg.Logger, Timeout: cfg.OrderTimeout, CopyTimeout: cfg.CopyTimeout,
		TagOf: t.store.TagOf, Reflinked: t.store.Reflinked,
	}
	t.safeMode = datanode.NewSafeMode(t.store, t.nodes, cfg.Logger, cfg.Now, cfg.SafeMode)
	limit := t.timeouts.Current()
	t.reconciler = reconcile.New(reconcile.Config{
		Store: t.store, Nodes: t.nodes, Locks: &t.chunkLocks, Log: cfg.Logger, Now: cfg.Now,
		Stale: t.freshness.StaleReason, Settle: max(limit.DeadAfter, limit.Lease), SafeMode: cfg.SafeMode,
	})
	t.collector = gc.New(gc.Config{
		Store: t.store, Nodes: t.nodes, Commands: t.commands, Locks: &t.chunkLocks, Sessions: t.sessions,
		Log: cfg.Logger, Done: t.tasks.Done(), InSafeMode: t.inSafeMode, Confirmed: t.freshness.IsConfirmed,
		UpdateCapacity: t.capacity.Update, SurplusEvery: cfg.RepairEvery,
	})
	t.prober = reach.New(reach.Config{Nodes: t.nodes, Probe: t.commands.Probe, Log: cfg.Logger, Now: cfg.Now, RepairWake: t.repairWake})
	t.chains = chain.New(chain.Config{
		Store: t.store, Tasks: t.tasks, Nodes: t.nodes, Commands: t.commands, Locks: &t.chunkLocks,
		Sessions: t.sessions, Reclaimer: t.collector, Log: cfg.Logger, Now: cfg.Now,
		RepairWake: t.repairWake, MayReclaim: t.tombstones.MayReclaim, Expose: t.prober.Expose,
		DeadAfter: cfg.DeadAfter, RepairDelay: cfg.RepairDelay, RetryEvery: cfg.RepairEvery,
		EmptyDiskCaches: func() error { return t.leases.EmptyDiskCaches() }, // built later
	})
	t.scrub = scrub.New(scrub.Config{
		Store: t.store, Nodes: t.nodes, Commands: t.commands, Locks: &t.chunkLocks, Chains: t.chains,
		Log: cfg.Logger, Now: cfg.Now, InSafeMode: t.inSafeMode, Rate: cfg.RepairRate,
	})
	t.commands.Agreement = t.scrub.Agreement
	// The previous term may not have fenced the writes of expired sessions, and a restore ends
	// sessions without fencing them.
	if t.tombstones.Inherited() || t.store.LastRestore().Epoch.FencesWriters(cfg.Now()) {
		t.chains.SuspectAllFiles(footprint.Everything())
	}
	t.datanodes = datanode.New(datanode.Config{
		Store: t.store, Tasks: t.tasks, Nodes: t.nodes, Commands: t.commands, Capacity: t.capacity,
		Freshness: t.freshness, Reconciler: t.reconciler, Levels: t.levels, Log: cfg.Logger, Now: cfg.Now, Dial: cfg.Dial,
		Writable: func() footprint.Set { return t.footprints.Writable() }, // built later
		Fence:    t.fence.Limits, Orphaned: t.collector.Orphaned, RepairWake: t.repairWake,
		Heartbeat: cfg.Heartbeat, Report: cfg.Report, DeadAfter: cfg.DeadAfter, DrainRate: cfg.RepairRate,
	})
}

func (t *term) buildCoherence(cfg *Config) {
	t.durability = durability.New(durability.Config{
		Store: t.store, Tasks: t.tasks, Nodes: t.nodes, Commands: t.commands, Locks: &t.chunkLocks, Chains: t.chains,
		Sessions: t.sessions, Log: cfg.Logger, Now: cfg.Now,
		Revoke: func(ctx context.Context, op string, ino proto.InodeID) (func(), error) {
			return t.leases.Revoke(ctx, op, ino)
		},
	})
	t.leases = coherence.NewLeases(coherence.LeaseConfig{
		Store: t.store, Sessions: t.sessions, Lengths: t.chains, Unsynced: t.durability, Period: cfg.LeaseTime, Stopping: t.tasks.Done(),
		Tombstones: t.tombstones, Inherited: t.timeouts.Inherited().Lease, JournalSeed: rand.Uint64(),
		Random: rand.Uint64, Fencing: t.chains.MayStillChange, Memory: cfg.Memory,
	})
	t.locks = coherence.NewLocks(t.leases)
	t.footprints = coherence.NewFootprints(t.leases, t.locks)
	t.quotas = quota.New(quota.Config{
		Store: t.store, Sessions: t.sessions, AwaitDeletions: t.settleUsage, YieldTrash: t.collector.YieldToQuota, Stopping: t.tasks.Done(),
	})
	t.volumes = quota.NewReporter(t.store)
	t.writeback = writeback.New(t.store, t.sessions, t.leases, t.durability, t.quotas.CheckPrepaid, t.chains.TouchAt, t.tasks.Done())
}

func (t *term) buildMaintenance(cfg *Config) {
	t.reaper = &gc.Reaper{
		Store: t.store, Nodes: t.nodes, Sessions: t.sessions, Leases: t.leases, Tombstones: t.tombstones,
		HasWriter: t.chains.HasWriter, Log: cfg.Logger, Now: cfg.Now, Ages: t.aging.Ages, Grace: cfg.Grace, Hurry: t.collector.AwaitsOrphans(),
	}
	t.coding = coding.New(coding.Config{
		Store: t.store, Nodes: t.nodes, Commands: t.commands, Locks: &t.chunkLocks, Chains: t.chains,
		Sessions: t.sessions, Revoke: t.leases.Revoke, Log: cfg.Logger, Now: cfg.Now,
		DeadAfter: cfg.DeadAfter, Delay: cfg.RepairDelay, OpenIdle: openIdle * cfg.Quiet,
		EndKeptOpen: func(ino proto.InodeID) {
			if t.sessions.TakeKeepable(ino) {
				t.tasks.Go(func(ctx context.Context) { t.leases.EndKeptOpen(ctx, ino) })
			}
		},
	})
	t.repairs = repair.New(repair.Config{
		Store: t.store, Nodes: t.nodes, Commands: t.commands, Locks: &t.chunkLocks, Chains: t.chains,
		Coding: t.coding, Scrub: t.scrub, Trash: t.collector, Log: cfg.Logger, Now: cfg.Now, Wake: t.repairWake,
		InSafeMode: t.inSafeMode, IsOpen: t.sessions.IsOpen, Recall: t.leases.Recall,
		ScanEvery: cfg.RepairEvery, DeadAfter: cfg.DeadAfter, Delay: cfg.RepairDelay, Quiet: cfg.Quiet,
		Heartbeat: cfg.Heartbeat, Streams: cfg.RepairStreams, Rate: cfg.RepairRate,
	})
	t.commands.Relatives = t.repairs.Relatives
	t.policies = policy.New(policy.Config{
		Store: t.store, Nodes: t.nodes, Leases: t.leases, Repair: t.repairs, RepairWake: t.repairWake, Log: cfg.Logger,
	})
}

func (t *term) buildServices(cfg *Config, cluster state.Config, p process) {
	clients := &requests{
		store: t.store, sessions: t.sessions, leases: t.leases, footprints: t.footprints, quotas: t.quotas,
		durability: t.durability, freeMemory: t.freeMemory,
	}
	chunks := &locator{cluster: cluster, nodes: t.nodes, chains: t.chains}
	t.buildVolumeServices(cfg, clients)
	t.lookupService = lookupService{clients, chunks}
	t.namespaceService = namespaceService{clients, chunks}
	t.attrService = attrService{clients, chunks}
	t.openService = openService{clients, chunks, &t.reflinks, t.locks}
	t.dataService = dataService{
		requests: clients, locator: chunks, reflinks: &t.reflinks, fence: t.fence,
		collector: t.collector, capacity: t.capacity, repairWake: t.repairWake, log: cfg.Logger,
	}
	t.coherenceService = coherenceService{clients, chunks, t.locks, cfg.Logger}
	t.sessionService = sessionService{
		requests: clients, cfg: cfg, cluster: cluster, stopping: t.tasks.Done(), hardToReach: p.hardToReach, meter: t.meter,
		mounts: t.mounts, disks: t.diskLoad, ages: t.aging.Ages,
		tombstones: t.tombstones, locks: t.locks, writeback: t.writeback, chains: t.chains,
		freshness: t.freshness, levels: t.levels, capacity: t.capacity, timeouts: t.timeouts,
	}
	t.backupService = newBackupService(t.backupSnapshot, t.freshness, t.reconciler, t.commands, t.tasks.Done(), cfg)
	t.adminService = adminService{
		snapshots: t.snapshots, mirrors: t.mirrors, space: t.newSpaceReporter(cfg), clockJump: t.clockJump, memory: t.memoryStatus,
		reconciler: t.reconciler, schedule: p.schedule, timeouts: t.timeouts, policies: t.policies, volumes: t.volumes,
		requests: clients, tasks: t.tasks, freshness: t.freshness, levels: t.levels, datanodes: t.datanodes,
		admin: admin.New(admin.Config{
			Store: t.store, Nodes: t.nodes, Commands: t.commands, Locks: &t.chunkLocks, Chains: t.chains, Repair: t.repairs,
			Collector: t.collector, Log: cfg.Logger, Now: cfg.Now, RepairWake: t.repairWake,
			InSafeMode: t.inSafeMode, Coding: t.coding, Scrub: t.scrub,
			KeepsOrphan: t.reaper.Keeps, Recall: t.leases.Recall,
		}),
	}
}
