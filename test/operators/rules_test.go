package operators

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Master a leads until minute 70, none until 90, and b from then on. The faults end at minute 100.
func TestAlertsOutlastAFailover(t *testing.T) {
	t.Parallel()
	var input, checks []object
	add := func(series, instance, values string) {
		name, labels, _ := strings.Cut(strings.TrimSuffix(series, "}"), "{")
		input = append(input, object{"series": fmt.Sprintf("%s{job='distrifs',instance='%s',host='%[2]s',%s}", name, instance, labels), "values": values})
	}
	check := func(at, expr string) {
		checks = append(checks, object{"expr": "count(" + expr + ")", "eval_time": at, "exp_samples": []object{{"labels": "{}", "value": 1}}})
	}
	first := func(values string) string { return strings.Split(values, "x")[0] }

	during := map[string]string{}
	for _, series := range []string{"distrifs_cluster_size_bytes", "distrifs_cluster_inodes{type='file'}", "distrifs_master_raft_voters"} {
		during[series] = first(healthy[series])
	}
	for _, alert := range slices.Sorted(maps.Keys(faults)) { // SpaceFull implies SpaceLow
		fault := faults[alert]
		if !strings.HasPrefix(fault.series, "distrifs_cluster_") && alert != "MasterDown" {
			continue
		}
		if during[fault.series] == "" {
			during[fault.series] = first(fault.values)
		}
		check("99m30s", `count_over_time(ALERTS{alertname="DistriFS`+alert+`", alertstate="firing"}[35m]) == 35`)
	}
	relearned := regexp.MustCompile(`unreachable|repair_paused|schedules_failing|voters_available`)
	for series, value := range during {
		atFirst, after := "_", "stale"
		if good, ok := healthy[series]; ok {
			after = first(good) + "x10"
		}
		if relearned.MatchString(series) {
			atFirst = first(healthy[series])
		} else if series == "distrifs_master_raft_voters" {
			atFirst = value
		}
		add(series, "a", value+"x69 stale")
		add(series, "b", fmt.Sprintf("_x90 %s %sx8 %s", atFirst, value, after))
	}
	add("up", "b", "1x110")
	add("distrifs_master_leader", "a", "1x69 stale")
	add("distrifs_master_leader", "b", "0x79 stale _x9 1x20")
	check("101m", `absent(ALERTS)`)
	checkRules(t, "1m", []object{{"interval": "1m", "input_series": input, "promql_expr_test": checks}})
}

// A matcher with a wrong value silently selects everything or nothing.
func TestMatchersNameRealLabelValues(t *testing.T) {
	t.Parallel()
	problems := documentedProblems(t)
	known := map[string][]string{
		"distrifs_cluster_chunkservers state":                matches(`"(\w+)": 0`, shipped(t, "meta/metrics_cluster.go")),
		"distrifs_master_request_duration_seconds_bucket op": matches(`rpc (\w+)`, shipped(t, "proto/master.proto")),
		"distrifs_mount_request_duration_seconds_bucket op":  matches(`\w: "(\w+)"`, shipped(t, "fusefs/internal/transport/metrics.go")),
		"distrifs_mount_request_errors_total error":          {"EIO"},
		"job:distrifs:problem code":                          slices.Concat(problems[:]...),
	}
	text := shipped(t, "monitoring/alerts.yml") + strings.Join(dashboardQueries(t), "\n")
	selectors, matchers := regexp.MustCompile(`([\w:]+)\{([^{}]*)\}`), regexp.MustCompile(`(\w+) *[=!][=~]? *"([^"]*)"`)
	seen := map[string]bool{}
	for _, selector := range selectors.FindAllStringSubmatch(text, -1) {
		for _, matcher := range matchers.FindAllStringSubmatch(selector[2], -1) {
			if matcher[1] == "job" {
				continue
			}
			label := selector[1] + " " + matcher[1]
			seen[label] = true
			for value := range strings.SplitSeq(matcher[2], "|") {
				if !slices.Contains(known[label], value) {
					t.Errorf("%s is never %q", label, value)
				}
			}
		}
	}
	if len(seen) != len(known) {
		t.Errorf("found matchers for %v", seen)
	}
}
