package meta

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/proto/pb"
)

// wantProblems checks the codes of the verdict, and returns all its text.
func wantProblems(t *testing.T, s *pb.StatusReply, want ...string) string {
	t.Helper()
	v := diagnosis.Of(s, time.Now())
	var codes []string
	for _, p := range v.Problems {
		if !slices.Contains([]string{"shared_host", "single_master", "open_cluster"}, p.Code) { // true of the harness
			codes = append(codes, p.Code)
		}
	}
	if !slices.Equal(codes, want) {
		t.Errorf("the verdict is %v, want %v", v, want)
	}
	return fmt.Sprint(v)
}

func TestLeaderKnowsEveryMastersBackups(t *testing.T) {
	withMasters(t, 1, func(g *masters) {
		g.start(Config{Advertise: "m2:1", Join: "m1:1", BackupDir: "/no/such/disk\xff"})
		g.start(Config{Advertise: "m3:1", Join: "m1:1", BackupDir: "/backups"})
		time.Sleep(10 * time.Minute)
		s := must[*pb.StatusReply](t)(g.running["m1:1"].Status(t.Context(), nil))
		if text := wantProblems(t, s, "writes_blocked", "backup_failed"); !strings.Contains(text, "master m2:1") {
			t.Errorf("the verdict is %s", text)
		}
		if none, good := s.Masters[0].Backup, s.Masters[2].Backup; none != nil || good.GetAgeSeconds()/60 != 9 && good.GetAgeSeconds()/60 != 10 {
			t.Errorf("masters: %v", s.Masters)
		}
	})
}

func TestNewLeaderAwaitsChunkserversBeforeItCallsThemDead(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		one.files(2)
		one.vanish()
		for _, n := range c.nodes {
			n.kill()
		}
		c.stop()
		c.start()
		wantProblems(t, c.status(), "safe_mode", "awaited_chunkservers")
		time.Sleep(11 * time.Second)
		wantProblems(t, c.status(), "missing_chunks", "writes_blocked", "safe_mode", "dead_chunkservers")
	})
}

func TestPoliciesAreJudgedWhileInUse(t *testing.T) {
	r := prometheus.NewRegistry()
	atSites(t, "a1 a2 a3 a4*", Config{Metrics: r}, func(t *testing.T, c *cluster, one *client) {
		top := one.mkdir(1, "top").Attr.Inode
		one.mkdir(top, "fast")
		c.applyPolicy("/top/fast", &pb.Policy{Replicas: 1, Label: "ssd"})
		if text := wantProblems(t, c.status(), "single_replica"); !strings.Contains(text, "/top/fast (replicas 1") {
			t.Errorf("the verdict is %s", text)
		}
		c.nodes[3].kill()
		time.Sleep(time.Minute)
		wantProblems(t, c.status(), "policy_unwritable", "dead_chunkservers", "single_replica")
		if got := gather(t, r); got["distrifs_cluster_health"] != 2 || got["distrifs_cluster_problem policy_unwritable"] != 2 {
			t.Errorf("metrics: %v", got)
		}
		must[*pb.UnlinkReply](t)(one.api().Rmdir(t.Context(), &pb.UnlinkRequest{Caller: one.changes(), Parent: top, Name: []byte("fast")}))
		s := c.status()
		if wantProblems(t, s, "dead_chunkservers"); s.Directories != 2 {
			t.Errorf("%d directories are left", s.Directories)
		}
	})
}

func TestWritesDuringAnOutageAreNoConversion(t *testing.T) {
	atSites(t, "a1 a2 a3", Config{}, func(t *testing.T, c *cluster, one *client) {
		one.mkdir(1, "d")
		c.applyPolicy("/d", &pb.Policy{Replicas: 2})
		c.nodes[2].kill()
		time.Sleep(time.Minute)
		one.files(2)
		wantProblems(t, c.status(), "dead_chunkservers", "under_replicated", "too_few_chunkservers")
	})
}
