package diagnosis

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// withPolicy is a cluster of four, two of them labeled, with a chunk under p in /d.
func withPolicy(p proto.Policy) *status {
	s := healthy(4)
	each(func(n *pb.NodeStatus) { n.Labels = []string{"ssd"} }, 2)(s)
	s.Usable = &pb.UsableSpace{TotalBytes: 300, FreeBytes: 150}
	standard := proto.Policy{}.WithDefaults().Wire()
	s.Policies = &pb.PolicyStatus{DefaultPolicy: standard, InUse: []*pb.PolicyInUse{
		{Policy: standard, Paths: []string{"/"}, Usable: s.Usable},
		{Policy: p.WithDefaults().Wire(), Paths: []string{"/d"}, Chunks: 1, Usable: s.Usable},
	}}
	return s
}

func TestEverythingConfiguredIsJudged(t *testing.T) {
	ssd, single := proto.Policy{Replicas: 2, MinReplicas: 1, Label: "ssd"}, proto.Policy{Replicas: 1}
	await := func(n *pb.NodeStatus) { n.Alive, n.Awaited = false, true }
	backup := func(b *pb.BackupStatus, reachable bool) func(*status) {
		return func(s *status) {
			s.Masters = []*pb.MasterStatus{{Reachable: true, Backup: &pb.BackupStatus{Dir: "/b"}}, {Address: "m2", Reachable: reachable, Backup: b}}
		}
	}
	for name, c := range map[string]struct {
		policy      proto.Policy
		change      func(*status)
		codes, says string
	}{
		"met":           {ssd, func(*status) {}, "", "ok Your data is safe."},
		"label short":   {ssd, each(die, 1), "dead_chunkservers policy_unplaceable", `/d (replicas 2, min-replicas 1, label "ssd"): 1 chunkserver with`},
		"label gone":    {ssd, each(die, 2), "policy_unwritable dead_chunkservers too_few_chunkservers", "critical Your data can be read, but some writes"},
		"too few hosts": {proto.Policy{Data: 2, Parity: 2}, func(s *status) { s.Policies.InUse[1].Unplaceable = "needs 4 hosts" }, "policy_unplaceable", "needs 4 hosts"},
		"label full":    {ssd, func(s *status) { s.Policies.InUse[1].Usable = &pb.UsableSpace{TotalBytes: 100, FreeBytes: 9} }, "low_space", "only 9 B of 100 B"},
		"uneven disks":  {ssd, func(s *status) { s.Usable.FreeBytes = 1 }, "low_space low_space", "Only 1 B of 300 B"},
		"said once":     {proto.Policy{Replicas: 4}, each(die, 3), "writes_blocked dead_chunkservers", "writes are blocked"},
		"default label": {ssd, func(s *status) { s.Policies.DefaultPolicy.Label = "tape" }, "writes_blocked", `0 chunkservers with the label "tape"`},

		"one replica":           {single, func(*status) {}, "single_replica", "ok Everything works, but some data has only one replica."},
		"one replica, and more": {single, each(die, 1), "dead_chunkservers single_replica", "warning Your data is available, but"},
		"one replica, unused":   {single, func(s *status) { s.Policies.InUse[1].Chunks = 0 }, "single_replica", "ok Your data is safe."},

		"new leader":   {ssd, func(s *status) { each(await, 4)(s); s.Chunks.UnderReplicated = 9 }, "awaited_chunkservers", "warning The master is still finding out"},
		"spare is off": {ssd, func(s *status) { await(s.Nodes[3]); s.Nodes[3].Decommissioned = true }, "", "ok Your data is safe."},

		"backup fails": {ssd, backup(&pb.BackupStatus{Dir: "/b", Fault: "EIO"}, true), "backup_failed", "master m2 failed: EIO"},
		"backup hangs": {
			ssd, backup(&pb.BackupStatus{Dir: "/b", File: "f", AgeSeconds: 9000, IntervalSeconds: 3600, Overdue: true}, true),
			"backup_overdue", "every 1h, but its newest is 2 h old",
		},
		"old report": {ssd, backup(&pb.BackupStatus{Dir: "/b", Fault: "EIO"}, false), "unreachable_masters", "m2"},
	} {
		s := withPolicy(c.policy)
		c.change(s)
		v := Of(s, time.Now())
		var codes []string
		for _, p := range v.Problems {
			codes = append(codes, p.Code)
		}
		if strings.Join(codes, " ") != c.codes || !strings.Contains(fmt.Sprint(v), c.says) {
			t.Errorf("%s: got %v; want %q and %q", name, v, c.codes, c.says)
		}
	}
}

func TestSilenceIsNotCalledAnOutage(t *testing.T) {
	if v := NoLeader("connection refused"); v.Severity != Critical || !strings.Contains(v.Headline, "unknown") {
		t.Errorf("verdict %v", v)
	}
}
