package operators

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/internal/expect"
)

// ownAlerts gives the alert for each problem that the general ones leave out.
var ownAlerts = map[string]string{
	"missing_chunks":   "ChunksMissing",
	"log_fault":        "MasterDiskFull",
	"under_replicated": "UnderReplicated",
	"repair_paused":    "RepairPaused",
	"misplaced":        "Misplaced",
	"corrupt_replicas": "CorruptReplicas",
	"failed_disks":     "DiskUnhealthy",
	"sick_disks":       "DiskUnhealthy",
	"backup_failed":    "BackupFailing",
	"backup_overdue":   "BackupOverdue",
	"schedule_failed":  "SnapshotScheduleFailing",
	"mirror_failed":    "MirrorFailing",
	"mirror_late":      "MirrorLate",
	"quota_near_limit": "QuotaNearLimit", "memory_near_limit": "MemoryNearLimit",
}

// documentedProblems returns the manual's codes by exit status.
func documentedProblems(t *testing.T) (codes [3][]string) {
	for severity := range codes {
		row := fmt.Sprintf("(?m)^\\| `([a-z_]+)` \\| %d \\| .*\\]\\(", severity) // with a link to a runbook
		codes[severity] = matches(row, shipped(t, "docs/MONITORING.md"))
		if len(codes[severity]) == 0 {
			t.Fatalf("the manual has no rows for the exit status %d", severity)
		}
	}
	return codes
}

func TestManualListsEveryProblem(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("../../internal/diagnosis/*.go")
	expect.NoError(t, err)
	documented := documentedProblems(t)
	all, found := slices.Concat(documented[:]...), 0
	for _, file := range slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		source := shipped(t, strings.TrimPrefix(file, "../../"))
		for severity, name := range []string{"OK", "Warning", "Critical"} {
			for _, code := range matches(`\(`+name+`, "([a-z_]+)"`, source) {
				if found++; !slices.Contains(documented[severity], code) {
					t.Errorf("docs/MONITORING.md lacks %s for the exit status %d", code, severity)
				}
			}
		}
		for _, code := range matches(`"([a-z]+_[a-z_]+)"`, source) { // also those in tables
			if !slices.Contains(all, code) {
				t.Errorf("docs/MONITORING.md lacks the problem %s", code)
			}
		}
	}
	if found < 20 {
		t.Errorf("found only %d problems in the source", found)
	}
}

func TestEveryProblemHasAnAlert(t *testing.T) {
	t.Parallel()
	var tests []object
	for severity, codes := range documentedProblems(t) {
		for _, code := range codes {
			want := `absent(ALERTS{alertstate="firing"})`
			if own, ok := ownAlerts[code]; ok {
				if _, tested := faults[own]; !tested {
					t.Errorf("%s is left to the alert %s, which does not exist", code, own)
				}
			} else if severity > 0 {
				want = fires([]string{1: "HealthWarning", 2: "HealthCritical"}[severity], 1)
			}
			tests = append(tests, ruleTest("distrifs_cluster_problem{code='"+code+"'}", fmt.Sprint(severity, "x120"), want))
		}
	}
	checkRules(t, "5m", tests)
}

// Without one of them, panels of the dashboard stay empty.
func TestGuideScrapesEveryRole(t *testing.T) {
	t.Parallel()
	guide := shipped(t, "docs/GETTING-STARTED.md")
	ports := matches(`- targets: \[\w+:(\d+)`, guide)
	if !slices.Equal(ports, []string{"9430", "9431", "9432"}) || !strings.Contains(guide, ",http=0.0.0.0:9432 ") {
		t.Errorf("the guide scrapes the ports %v, or its mount serves no metrics", ports)
	}
}
