package diagnosis

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

type status = pb.StatusReply

func healthy(nodes int) *status {
	s := &status{Replicas: 3, MinReplicas: 2, TotalBytes: 1000, FreeBytes: 500, Chunks: &pb.ChunkStatus{Total: 9}}
	for i := range nodes {
		s.Nodes = append(s.Nodes, &pb.NodeStatus{
			Node: uint32(i + 1), Address: fmt.Sprintf("h%d:9421", i), Alive: true, Disks: []*pb.DiskStatus{{Path: "/d"}},
		})
	}
	return s
}

func each(change func(*pb.NodeStatus), first int) func(*status) {
	return func(s *status) {
		for _, n := range s.Nodes[:first] {
			change(n)
		}
	}
}

func sessions(limits *pb.ClientLimits, identities ...string) func(*status) {
	return func(s *status) {
		s.ClientLimits = limits
		for _, name := range identities {
			s.Sessions = append(s.Sessions, &pb.SessionStatus{Identity: name})
		}
	}
}

func die(n *pb.NodeStatus) { n.Alive = false }

func TestVerdicts(t *testing.T) {
	for i, c := range []struct {
		change   func(*status)
		severity Severity
		codes    string
		safe     bool // the headline says so
	}{
		{func(*status) {}, OK, "", true},
		{func(s *status) { s.Replicas, s.MinReplicas = 1, 1 }, OK, "", false},
		{each(die, 1), Warning, "dead_chunkservers", true},
		{each(func(n *pb.NodeStatus) { n.Unreachable = true }, 2), Warning, "unreachable_chunkservers too_few_chunkservers", true},
		{each(die, 2), Warning, "dead_chunkservers too_few_chunkservers", true},
		{each(die, 4), Critical, "writes_blocked dead_chunkservers", false},
		{func(s *status) { s.Nodes = nil }, Critical, "writes_blocked", false},
		{each(func(n *pb.NodeStatus) { n.Alive, n.Maintenance = false, 1 }, 1), OK, "maintenance", true},
		{each(func(n *pb.NodeStatus) { n.Maintenance = 1 }, 3), Critical, "writes_blocked maintenance", false},
		{each(func(n *pb.NodeStatus) { n.Alive, n.Decommissioned = false, true }, 1), OK, "", true},
		{each(func(n *pb.NodeStatus) { n.Decommissioned = true }, 1), OK, "decommissioned", true},
		{each(func(n *pb.NodeStatus) { n.Decommissioned, n.ToMove = true, 1 }, 1), OK, "decommissioning", true},
		{each(func(n *pb.NodeStatus) { n.Disks[0].Fault = proto.DiskFull }, 3), Critical, "cluster_full full_disks", false},
		{each(func(n *pb.NodeStatus) { n.Disks[0].Fault = "EIO" }, 1), Warning, "failed_disks", true},
		{each(func(n *pb.NodeStatus) { n.Disks[0].Sick = true }, 1), Warning, "sick_disks", true},
		{each(func(n *pb.NodeStatus) { n.Disks[0].TotalInodes = 100 }, 1), Warning, "low_inodes", true},
		{each(func(n *pb.NodeStatus) { n.Disks[0].ScrubOverdue = true }, 1), Warning, "scrub_overdue", true},
		{each(func(n *pb.NodeStatus) { n.Disks[0].Quarantined = 1 }, 1), OK, "quarantine", true},
		{func(s *status) { s.Quotas = &pb.QuotaStatus{Quotas: 2} }, OK, "", true},
		{func(s *status) { s.Quotas = &pb.QuotaStatus{Quotas: 2, NearLimit: 1} }, Warning, "quota_near_limit", true},
		{each(func(n *pb.NodeStatus) { n.Process = &pb.NodeProcess{Connections: 79, MaxConnections: 100} }, 1), OK, "", true},
		{each(func(n *pb.NodeStatus) { n.Process = &pb.NodeProcess{Connections: 80, MaxConnections: 100} }, 1), Warning, "many_connections", true},
		{each(func(n *pb.NodeStatus) { n.Process = &pb.NodeProcess{RefusedReload: "no such directory"} }, 1), Warning, "refused_reload", true},
		{func(s *status) { s.Connections, s.ClientLimits = 8, &pb.ClientLimits{Connections: 10} }, Warning, "many_connections", true},
		{func(s *status) { s.Leases, s.ClientLimits = 8, &pb.ClientLimits{Leases: 10} }, OK, "many_leases", true},
		{sessions(&pb.ClientLimits{Sessions: 5}, "a", "b", "c", ""), Warning, "many_sessions", true},
		{sessions(&pb.ClientLimits{Sessions: 9, SessionsPerIdentity: 2}, "a", "b", "", ""), OK, "", true},
		{sessions(&pb.ClientLimits{Sessions: 9, SessionsPerIdentity: 2}, "a", "b", "a"), Warning, "many_sessions", true},
		{func(s *status) { s.ClockJumpSeconds = -7200 }, Warning, "clock_jump", true},
		{func(s *status) { s.Sessions = []*pb.SessionStatus{{Client: "a", FailedCloses: 1}} }, Warning, "failed_closes", false},
		{func(s *status) { s.Usable = &pb.UsableSpace{TotalBytes: 1000, FreeBytes: 99} }, Warning, "low_space", true},
		{func(s *status) { s.Chunks.UnderReplicated = 1 }, Warning, "under_replicated", false},
		{func(s *status) { s.Chunks.Missing, s.SafeMode = 1, true }, Critical, "missing_chunks safe_mode", false},
		{func(s *status) { s.Chunks.CorruptReplicas, s.Chunks.Misplaced = 1, 1 }, Warning, "corrupt_replicas misplaced", false},
		{func(s *status) { s.Chunks.UnderReplicated, s.Chunks.Coding = 2, &pb.CodingStatus{Degraded: 2} }, Warning, "under_replicated", false},
		{func(s *status) { s.Chunks.Missing, s.Chunks.Coding = 1, &pb.CodingStatus{Lost: 1} }, Critical, "missing_chunks", false},
		{func(s *status) { s.Policies = &pb.PolicyStatus{Converting: &pb.PolicyAmount{Chunks: 1}} }, OK, "policy_conversion", true},
		{func(s *status) { s.LogFault = "ENOSPC" }, Critical, "log_fault", false},
		{func(s *status) { s.StaleDirectory = "old" }, Critical, "stale_directory", false},
		{func(s *status) { s.Restore = &pb.RestoreStatus{Pending: "waiting"} }, Critical, "restore_pending", false},
		{func(s *status) { s.Backup = &pb.BackupStatus{Fault: "EIO"} }, Warning, "backup_failed", true},
		{func(s *status) { s.Refused = []*pb.RefusedNode{{}} }, Warning, "refused_chunkservers", true},
		{func(s *status) { s.Masters = []*pb.MasterStatus{{}, {Reachable: true, Fault: "x"}} }, Warning, "unreachable_masters faulty_master", true},
		{func(s *status) { s.Masters = []*pb.MasterStatus{{Reachable: true, SlowSyncMs: 700}} }, Warning, "slow_master", true},
		{func(s *status) { s.Masters = []*pb.MasterStatus{{Reachable: true, RecentElections: 6}} }, Warning, "frequent_elections", true},
		{func(s *status) { s.Masters = []*pb.MasterStatus{{Reachable: true, ElectionTimeoutMs: 3000}} }, Warning, "frequent_elections", true},
		{func(s *status) { s.Masters = []*pb.MasterStatus{{Reachable: true, CheckpointFault: "EIO"}} }, Warning, "checkpoint_failed", true},
		{func(s *status) {
			for _, role := range []string{"leader", "follower", "learner"} {
				s.Masters = append(s.Masters, &pb.MasterStatus{Address: role, Role: role, Reachable: true})
			}
		}, Warning, "two_masters", true},
		{func(s *status) { s.Security = &pb.SecurityStatus{Mode: "converting", CertificateExpires: 1} }, Critical, "certificate_expired converting", false},
	} {
		s := healthy(4)
		c.change(s)
		v := Of(s, time.Now())
		var codes []string
		for _, p := range v.Problems {
			if codes = append(codes, p.Code); p.Summary == "" || p.Remedy == "" {
				t.Errorf("case %d: incomplete problem %+v", i, p)
			}
		}
		if v.Severity != c.severity || strings.Join(codes, " ") != c.codes || strings.Contains(v.Headline, "safe") != c.safe {
			t.Errorf("case %d: got %v, %q, %q; want %v, %q", i, v.Severity, codes, v.Headline, c.severity, c.codes)
		}
	}
}

func TestRemedyForADeadChunkserverCanBeFollowed(t *testing.T) {
	for nodes, replace := range map[int]bool{3: true, 4: false} {
		s := healthy(nodes)
		each(die, 1)(s)
		if remedy := Of(s, time.Now()).Problems[0].Remedy; strings.Contains(remedy, "'distrifs setup'") != replace || !strings.Contains(remedy, "'distrifs hosts retire h0'") {
			t.Errorf("%d chunkservers: %s", nodes, remedy)
		}
		s.Nodes[1].Host = "h0"
		if remedy := Of(s, time.Now()).Problems[0].Remedy; strings.Contains(remedy, "hosts retire") {
			t.Errorf("another chunkserver runs on the host: %s", remedy)
		}
	}
}

func TestVerdictOnALargeClusterIsShort(t *testing.T) {
	s := healthy(1000)
	each(die, 900)(s)
	if p := Of(s, time.Now()).Problems; len(p) != 1 || len(p[0].Summary) > 200 || !strings.HasSuffix(p[0].Summary, "and 895 more.") {
		t.Errorf("problems %+v", p)
	}
}

func TestAdviceNamesAMissingLabel(t *testing.T) {
	const lacks = `3 replicas need 3 chunkservers with the label "ssd", and the cluster has 2 alive`
	s := healthy(6)
	s.Chunks.Misplaced, s.Chunks.Coding = 2, &pb.CodingStatus{Coded: 1}
	s.Policies = &pb.PolicyStatus{Converting: &pb.PolicyAmount{Chunks: 2}, Blocked: 2, Unlabeled: 2, Unplaceable: lacks}
	problems := Of(s, time.Now()).Problems
	if len(problems) != 2 || problems[0].Code != "misplaced" || problems[1].Code != "policy_blocked" {
		t.Fatalf("problems %+v", problems)
	}
	for _, p := range problems {
		if text := p.Summary + p.Remedy; p.Severity != Warning || !strings.Contains(text, lacks) || strings.Contains(text, "too few") {
			t.Errorf("problem %+v", p)
		}
	}
	if repair, where := RepairText(s), Misplacement(s); repair != "waiting: "+lacks || where != withoutLabel {
		t.Errorf("repair is %q for chunks %s", repair, where)
	}
}

func TestAdviceOnReplicasLeavesShardsOut(t *testing.T) {
	s := healthy(6)
	each(die, 1)(s)
	s.Chunks.UnderReplicated, s.Chunks.Coding = 1, &pb.CodingStatus{Coded: 1}
	if p := Of(s, time.Now()).Problems[1]; p.Code != "under_replicated" || strings.Contains(p.Remedy, "shard") {
		t.Errorf("problem %+v", p)
	}
}

func TestAdviceOnLostChunksStartsOnlyWhatIsDown(t *testing.T) {
	for down := range 2 {
		s := healthy(6)
		each(die, down)(s)
		s.Chunks.Missing, s.Chunks.Coding = 1, &pb.CodingStatus{Coded: 1, Lost: 1}
		if remedy := Of(s, time.Now()).Problems[0].Remedy; strings.Contains(remedy, "Start") != (down > 0) {
			t.Errorf("%d down: %s", down, remedy)
		}
	}
}

func TestRebalanceIsAdvisedOnlyIfItCanHelp(t *testing.T) {
	for _, c := range []struct {
		nodes, full         int
		secondDisk, advised bool
	}{{4, 1, false, true}, {4, 4, false, false}, {3, 1, false, false}, {3, 1, true, true}} {
		s := healthy(c.nodes)
		each(func(n *pb.NodeStatus) { n.Disks[0].TotalBytes, n.Disks[0].FreeBytes = 100, 50 }, c.nodes)(s)
		each(func(n *pb.NodeStatus) { n.Disks[0].Fault, n.Disks[0].FreeBytes = proto.DiskFull, 0 }, c.full)(s)
		if c.secondDisk {
			s.Nodes[0].Disks = append(s.Nodes[0].Disks, &pb.DiskStatus{TotalBytes: 100, FreeBytes: 50})
		}
		if problems := fmt.Sprint(Of(s, time.Now()).Problems); strings.Contains(problems, "rebalance") != c.advised {
			t.Errorf("%+v: %s", c, problems)
		}
	}
}
