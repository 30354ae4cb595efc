package meta

import (
	"strconv"
	"strings"
	"time"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/metrics"
	"github.com/distrifs/distrifs/meta/internal/admin"
	"github.com/distrifs/distrifs/meta/internal/repair"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// collect reports the cluster's totals.
func (t *term) collect(s metrics.Scrape, addOwn func(*pb.StatusReply) *pb.StatusReply) {
	var stats state.Stats
	t.store.Read(func(st *state.State) { stats = st.Stats() })
	census, _ := t.repairs.Census(t.tasks.Context())
	status := addOwn(t.completeStatus(t.admin.Summary(census)))
	collectVerdict(s, diagnosis.Of(status, time.Now()))
	for kind, count := range map[string]uint64{"file": status.Files, "directory": status.Directories, "other": status.OtherInodes} {
		s.With("type", kind).Gauge("distrifs_cluster_inodes", "Files, directories and other inodes.", float64(count))
	}
	s.Gauge("distrifs_cluster_file_bytes", "Sum of the sizes of all files.", float64(stats.Bytes))
	s.Gauge("distrifs_cluster_chunks", "Chunks that hold file data, each counted once.", float64(status.Chunks.Committed))
	s.Gauge("distrifs_cluster_sessions", "Client sessions.", float64(stats.Sessions))
	s.Gauge("distrifs_cluster_feature_level", "The cluster's feature level.", float64(t.store.FeatureLevel()))
	var fullest *pb.TableFill
	t.store.Read(func(st *state.State) { fullest = admin.FullestTable(st) })
	s.Gauge("distrifs_cluster_table_used_ratio", "The used share of the master's fullest table.", fullest.Share)
	used, limit := t.store.Memory()
	s.Gauge("distrifs_cluster_memory_used_ratio", "The used share of the memory that the smallest master has for metadata.", float64(used)/float64(limit))

	capacity := t.capacity.Measure()
	inodes := stats.Named() + stats.Directories + stats.Others
	if !capacity.Starting { // or a failover would look like a full cluster
		s.Gauge("distrifs_cluster_size_bytes", "Space for file data after replication, as df shows it.", float64(capacity.TotalBytes))
		s.Gauge("distrifs_cluster_free_bytes", "Free space for file data after replication.", float64(capacity.AvailableBytes))
		s.Gauge("distrifs_cluster_free_inodes", "Files that can still be created, as df -i shows it.", float64(freeInodes(inodes, capacity.FreeChunks)))
		s.Flag("distrifs_cluster_writable", "Whether enough chunkservers are alive for a write.", !capacity.Degraded)
	}

	leases := t.leases.Stats()
	s.Gauge("distrifs_cluster_leases", "Leases that clients hold.", float64(leases.Held))
	s.Gauge("distrifs_cluster_lease_waiters", "Requests that wait for a recall.", float64(leases.Waiting))
	s.Counter("distrifs_cluster_lease_recalls_total", "Recalls that this leader has sent.", leases.Recalls)

	ready, deleting := t.snapshots.Count()
	s.Gauge("distrifs_cluster_snapshots", "Snapshots that can be read.", float64(ready))
	s.Gauge("distrifs_cluster_snapshots_deleting", "Deleted snapshots whose space is still being freed.", float64(deleting))
	s.Gauge("distrifs_cluster_snapshot_schedules_failing", "Snapshot schedules whose last attempt failed, up to 100.", float64(len(status.FailingSchedules)))
	t.collectRepair(s, census)
	collectQuotas(s, status.Quotas)
	collectMirrors(s, status.Mirrors)
	collectChunkservers(s, status.Nodes)
}

// collectVerdict exports what 'distrifs health' says, so that no problem can lack an alert.
func collectVerdict(s metrics.Scrape, v diagnosis.Verdict) {
	s.Gauge("distrifs_cluster_health", "The exit status of 'distrifs health'.", float64(v.Severity))
	seen := map[string]bool{}
	for _, p := range v.Problems { // the worst first
		if !seen[p.Code] {
			s.With("code", p.Code).Gauge("distrifs_cluster_problem", "The severity of each problem that 'distrifs health' reports.", float64(p.Severity))
		}
		seen[p.Code] = true
	}
}

func (t *term) collectRepair(s metrics.Scrape, census repair.Census) {
	if t.repairs.Counted() {
		s.Gauge("distrifs_cluster_chunks_under_replicated", "Chunks with too few good replicas or shards.", float64(census.UnderReplicated))
		s.Gauge("distrifs_cluster_chunks_missing", "Chunks without an intact replica, or with too few shards to decode.", float64(census.Missing))
		s.Gauge("distrifs_cluster_chunks_misplaced", "Chunks on too few hosts or racks, or without their label.", float64(census.Misplaced))
		s.Gauge("distrifs_cluster_coded_chunks", "Erasure-coded chunks.", float64(census.Coded.Chunks))
		s.Gauge("distrifs_cluster_coded_chunks_degraded", "Coded chunks that lack shards but can be read.", float64(census.Coded.Degraded))
		s.Gauge("distrifs_cluster_coded_chunks_lost", "Coded chunks with too few shards to decode.", float64(census.Coded.Lost))
		s.Gauge("distrifs_cluster_conversion_remaining_chunks", "Chunks that have yet to be converted to their policy.", float64(census.Converting))
		s.Gauge("distrifs_cluster_conversion_remaining_bytes", "File data in those chunks.", float64(census.ConvertingBytes))
	}
	s.Gauge("distrifs_cluster_chunks_diverged", "Chunks whose replicas were found to differ.", float64(t.scrub.Status().Diverged))
	encoded, decoded := t.repairs.Converted()
	s.Counter("distrifs_cluster_encoded_chunks_total", "Chunks that this leader has had erasure-coded.", encoded)
	s.Counter("distrifs_cluster_decoded_chunks_total", "Chunks that this leader has had turned back into replicas.", decoded)
	s.Gauge("distrifs_cluster_policy_jobs", "Trees to which a policy is still being applied.", float64(len(t.policies.Jobs())))
	repair := t.repairs.Status()
	s.Flag("distrifs_cluster_safe_mode", "Whether repair and deletion wait for block reports.", t.inSafeMode())
	s.Gauge("distrifs_cluster_repair_waiting", "Chunks that wait to be repaired or moved.", float64(repair.Waiting))
	s.Gauge("distrifs_cluster_repair_paused", "Chunks whose repair, move or conversion would take the space kept for writers.", float64(repair.Paused))
	s.Gauge("distrifs_cluster_repair_active", "Chunks that are being repaired or moved.", float64(repair.Active))
	s.Gauge("distrifs_cluster_repair_remaining_bytes", "Data in the waiting and active chunks.", float64(repair.BytesLeft))
	s.Gauge("distrifs_cluster_repair_bytes_per_second", "Recent speed of repair.", float64(repair.BytesPerSecond))
	s.Counter("distrifs_cluster_repaired_chunks_total", "Chunks that this leader has had copied.", repair.Repaired)
	s.Gauge("distrifs_cluster_deletions_pending", "Replicas that wait to be deleted.", float64(t.collector.Pending()))
}

// collectQuotas names volumes by id, because metrics need no login.
func collectQuotas(s metrics.Scrape, q *pb.QuotaStatus) {
	s.Gauge("distrifs_cluster_quotas", "Volumes, users and groups that have a quota.", float64(q.Quotas))
	s.Gauge("distrifs_cluster_quotas_near_limit", "Quotas that are at least 90% used.", float64(q.NearLimit))
	volumes := 0
	for _, use := range q.Fullest {
		if diagnosis.QuotaSeverity(use.Account) != diagnosis.OK {
			volumes++
		}
	}
	s.Gauge("distrifs_cluster_volume_quotas_near_limit", "Those of whole volumes among them, up to 100.", float64(volumes))
	for _, use := range q.Fullest {
		s.With("volume", strconv.Itoa(int(use.Volume))).With("of", diagnosis.QuotaSubject(use.Account)).
			Gauge("distrifs_cluster_quota_used_ratio", "The used share of the tighter limit, for the 100 fullest quotas.", proto.QuotaFill(use.Account))
	}
}

func collectMirrors(s metrics.Scrape, mirrors []*pb.Mirror) {
	failing, late := 0.0, 0.0
	for _, m := range mirrors {
		if !diagnosis.MirrorIsActive(m) {
			continue
		}
		if m.Fault != "" {
			failing++
		}
		if diagnosis.MirrorIsLate(m) {
			late++
		}
		s.With("volume", strconv.Itoa(int(m.Volume))).With("role", strings.ToLower(m.Role.String())).
			With("peer", m.PeerCluster+"/"+strconv.Itoa(int(m.PeerVolume))).
			Gauge("distrifs_cluster_mirror_lag_seconds", "The age of a mirror's last complete copy, or of the mirror if it has none.", float64(m.LagMs)/1000)
	}
	s.Gauge("distrifs_cluster_mirrors_failing", "Mirrors from or to this cluster whose last round failed.", failing)
	s.Gauge("distrifs_cluster_mirrors_late", "Mirrors whose lag exceeds three intervals, or two days if they have none.", late)
}

func collectChunkservers(s metrics.Scrape, nodes []*pb.NodeStatus) {
	states := map[string]float64{"alive": 0, "dead": 0, "awaited": 0, "maintenance": 0, "decommissioned": 0}
	sick := 0.0
	for _, n := range nodes {
		state := chunkserverState(n)
		states[state]++
		if state == "alive" || state == "dead" {
			s.With("node", strconv.Itoa(int(n.Node))).Flag("distrifs_cluster_chunkserver_up", "Whether a chunkserver that should be in service is alive.", n.Alive)
			s.With("node", strconv.Itoa(int(n.Node))).Flag("distrifs_cluster_chunkserver_unreachable", "Whether it is alive, but other chunkservers cannot exchange data with it.", n.Unreachable)
		}
		for _, disk := range n.Disks {
			if n.Alive && disk.Sick && disk.Fault != proto.DiskDecommissioned {
				sick++
			}
		}
	}
	for state, count := range states {
		s.With("state", state).Gauge("distrifs_cluster_chunkservers", "Chunkservers by state.", count)
	}
	s.Gauge("distrifs_cluster_disks_unhealthy", "Failed or slow disks of live chunkservers.", sick)
}

func chunkserverState(n *pb.NodeStatus) string {
	switch {
	case n.Decommissioned:
		return "decommissioned"
	case n.Maintenance != 0:
		return "maintenance"
	case n.Alive:
		return "alive"
	case n.Awaited:
		return "awaited"
	}
	return "dead"
}

// freeInodes is limited by the inode table, and by the chunkservers' own inodes.
func freeInodes(used, freeChunks uint64) uint64 {
	return min(freeChunks, state.MaxInodes-min(used, state.MaxInodes))
}
