package operators

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/internal/expect"
)

// healthy is a sample of each series that the rules read, once a minute for two hours.
var healthy = map[string]string{
	"up": "1x120", "distrifs_ready": "1x120", "distrifs_certificate_expiry_timestamp_seconds": "1296000x120",

	"distrifs_cluster_chunks_missing": "0x120", "distrifs_cluster_chunks_under_replicated": "0x50 5x9 0x60",
	"distrifs_cluster_repair_paused":    "0x50 5x9 0x60",
	"distrifs_cluster_chunks_misplaced": "0x50 5x50 0x20",
	"distrifs_cluster_writable":         "1x120", "distrifs_cluster_chunkserver_up": "1x120",
	"distrifs_cluster_chunkserver_unreachable": "0x120",

	"distrifs_cluster_snapshot_schedules_failing": "0x50 1x10 0x60",

	"distrifs_cluster_mirrors_failing": "0x50 1x10 0x60", "distrifs_cluster_mirrors_late": "0x50 1x3 0x66",

	"distrifs_cluster_size_bytes": "100x120", "distrifs_cluster_free_bytes": "16x120",
	"distrifs_cluster_inodes{type='file'}": "100x120", "distrifs_cluster_free_inodes": "11x120",

	"distrifs_cluster_volume_quotas_near_limit": "0x50 1x4 0x65", "distrifs_cluster_memory_used_ratio": "0.74x120",

	"distrifs_master_leader": "1x120", "distrifs_master_raft_term": "1+1x120", // transfers
	"distrifs_master_recent_elections": "5x120", "distrifs_master_election_timeout_seconds": "0.5x120",
	"distrifs_master_raft_voters": "3x120", "distrifs_master_raft_voters_available": "3x120",
	"distrifs_master_raft_diverged_members": "0x120", "distrifs_master_log_full": "0x120", "distrifs_master_disk_slow": "0x120",
	"distrifs_master_checkpoint_failing": "0x120", "distrifs_master_backup_failing": "0x120",

	"distrifs_chunkserver_disk_healthy": "1x120", "distrifs_chunkserver_corrupt_replicas_total": "3x120",
	"distrifs_chunkserver_scrub_finished_timestamp_seconds{disk='0'}": "0x120", "distrifs_chunkserver_scrub_period_seconds": "4000x120",

	"distrifs_master_backup_age_seconds": "0+60x59 0+60x60", "distrifs_master_backup_interval_seconds": "3600x120",

	// The second disk is in its first pass.
	firstScrub: "0x120",

	"distrifs_mount_io_errors_total": "3x120", "distrifs_mount_sessions_expired_total": "3x120",

	"distrifs_mount_crashes_total": "3x80 4x10 5x30",
}

// faults gives, for each alert, a change to healthy and how many alerts it must fire in all.
var faults = map[string]struct {
	series, values string
	firing         int
}{
	"BackupOverdue":  {"distrifs_master_backup_age_seconds", "3600+60x120", 1},
	"HealthCritical": {"distrifs_cluster_problem{code='policy_unwritable'}", "2x120", 1},
	"HealthWarning":  {"distrifs_cluster_problem{code='policy_unplaceable'}", "1x120", 1},

	"ChunkserverUnreachable": {"distrifs_cluster_chunkserver_unreachable", "1x120", 1},

	"SnapshotScheduleFailing": {"distrifs_cluster_snapshot_schedules_failing", "1x120", 1},

	"MirrorFailing": {"distrifs_cluster_mirrors_failing", "1x120", 1},
	"MirrorLate":    {"distrifs_cluster_mirrors_late", "1x120", 1},

	"NoLeader":            {"distrifs_master_leader", "0x120", 1},
	"ChunksMissing":       {"distrifs_cluster_chunks_missing", "1x120", 1},
	"NotWritable":         {"distrifs_cluster_writable", "0x120", 1},
	"ChunkserverDown":     {"distrifs_cluster_chunkserver_up", "0x120", 1},
	"UnderReplicated":     {"distrifs_cluster_chunks_under_replicated", "1x120", 1},
	"RepairPaused":        {"distrifs_cluster_repair_paused", "1x120", 1},
	"Misplaced":           {"distrifs_cluster_chunks_misplaced", "1x120", 1},
	"SpaceLow":            {"distrifs_cluster_free_bytes", "14x120", 1},
	"SpaceFull":           {"distrifs_cluster_free_bytes", "2x120", 2},
	"InodesLow":           {"distrifs_cluster_free_inodes", "9x120", 1},
	"QuotaNearLimit":      {"distrifs_cluster_volume_quotas_near_limit", "1x120", 1},
	"MemoryNearLimit":     {"distrifs_cluster_memory_used_ratio", "0.75x120", 1},
	"MasterDown":          {"distrifs_master_raft_voters_available", "2x120", 1},
	"MastersDiverged":     {"distrifs_master_raft_diverged_members", "1x120", 1},
	"FrequentElections":   {"distrifs_master_recent_elections", "6x120", 1},
	"MasterDiskFull":      {"distrifs_master_log_full", "1x120", 1},
	"MasterDiskSlow":      {"distrifs_master_disk_slow", "1x120", 1},
	"CheckpointFailing":   {"distrifs_master_checkpoint_failing", "1x120", 1},
	"BackupFailing":       {"distrifs_master_backup_failing", "1x120", 1},
	"DiskUnhealthy":       {"distrifs_chunkserver_disk_healthy", "0x120", 1},
	"CorruptReplicas":     {"distrifs_chunkserver_corrupt_replicas_total", "0x115 1x5", 1},
	"ScrubOverdue":        {"distrifs_chunkserver_scrub_period_seconds", "600x120", 2},
	"MountIOErrors":       {"distrifs_mount_io_errors_total", "0x115 1x5", 1},
	"MountCrashing":       {"distrifs_mount_crashes_total", "0x80 1x10 2x10 3x20", 1},
	"SessionExpired":      {"distrifs_mount_sessions_expired_total", "0x115 1x5", 1},
	"TargetDown":          {"up", "0x120", 1},
	"AllMastersDown":      {"distrifs_master_leader", "1x100 stale", 1},
	"NotReady":            {"distrifs_ready", "0x120", 1},
	"CertificateExpiring": {"distrifs_certificate_expiry_timestamp_seconds", "500000x120", 1},
}

const firstScrub = "distrifs_chunkserver_scrub_started_timestamp_seconds{disk='1'}"

type object = map[string]any

// ruleTest is a test group for promtool in which expr is true after two hours.
func ruleTest(changed, changedValues, expr string) object {
	var input []object
	all := maps.Clone(healthy)
	if changed != "" {
		all[changed] = changedValues
	}
	for series, values := range all {
		name, labels, _ := strings.Cut(strings.TrimSuffix(series, "}"), "{")
		input = append(input, object{"series": name + "{job='distrifs',instance='a'," + labels + "}", "values": values})
	}
	check := object{"expr": "count(" + expr + ")", "eval_time": "2h", "exp_samples": []object{{"labels": "{}", "value": 1}}}
	return object{"interval": "1m", "input_series": input, "promql_expr_test": []object{check}}
}

func TestEveryAlertFiresOnlyForItsFault(t *testing.T) {
	t.Parallel()
	tests := []object{ruleTest("", "", `absent_over_time(ALERTS{alertstate="firing"}[2h])`)}
	rules := shipped(t, "monitoring/alerts.yml")
	alerts := matches(`alert: DistriFS(\w+)`, rules)
	explained := matches(`alert: DistriFS(\w+)\n(?: {8}.*\n)* +runbook: "docs/.+\n +summary: ".+"\n +description: ".+"`, rules)
	if len(alerts) != len(faults) {
		t.Errorf("%d alerts, but %d faults", len(alerts), len(faults))
	}
	for _, alert := range alerts {
		fault := faults[alert]
		tests = append(tests, ruleTest(fault.series, fault.values, fires(alert, fault.firing)))
		if !slices.Contains(explained, alert) {
			t.Errorf("the alert DistriFS%s lacks a runbook, a summary or a description", alert)
		}
	}
	tests = append(tests,
		ruleTest("distrifs_master_election_timeout_seconds", "3x120", fires("FrequentElections", 1)),
		ruleTest(firstScrub, "-20000x120", fires("ScrubOverdue", 1)),
		ruleTest("distrifs_master_backup_age_seconds", "_x120", fires("BackupOverdue", 1))) // none was ever completed
	checkRules(t, "5m", tests)
}

// fires has one result if the alert fires, and so many do in all.
func fires(alert string, total int) string {
	return fmt.Sprintf(`count(ALERTS{alertname="DistriFS%s", alertstate="firing"}) and on () count(ALERTS{alertstate="firing"}) == %d`, alert, total)
}

func checkRules(t *testing.T, interval string, tests []object) {
	t.Helper()
	rules, err := filepath.Abs("../../monitoring/alerts.yml")
	expect.NoError(t, err)
	text, err := json.Marshal(object{"rule_files": []string{rules}, "evaluation_interval": interval, "tests": tests})
	expect.NoError(t, err)
	file := filepath.Join(t.TempDir(), "tests.yml")
	expect.NoError(t, os.WriteFile(file, text, 0o644))
	for _, args := range [][]string{{"test", "rules", file}, {"check", "config", "../../monitoring/prometheus.yml"}} {
		if out, err := exec.Command(program(t, "promtool"), args...).CombinedOutput(); err != nil {
			t.Errorf("promtool %v: %v\n%s", args, err, out)
		}
	}
}
