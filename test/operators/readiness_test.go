package operators

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func TestReadinessThroughTheLossOfMasters(t *testing.T) {
	testsize.Timers(t)
	cluster.WithRaceDetector(t)
	t.Parallel()
	const http = "--http=127.0.0.1:0"
	c := cluster.Start(t, cluster.Options{
		Masters: 3, Chunkservers: 1, Memory: true, ChunkdArgs: []string{http},
		MasterArgs: []string{http, "--dead-after=3s", "--session-timeout=3s"},
	})
	mount, leader := c.Mount(http), c.Leader()
	for _, p := range append([]*cluster.Process{c.Chunkservers[0], mount.Process}, c.Masters...) {
		await(t, httpAddress(t, p), "/readyz", 200, "ok")
	}
	await(t, httpAddress(t, leader), "/metrics", 200, "distrifs_master_raft_voters_available 3")
	leader.Kill()
	next := c.Leader(leader)
	await(t, httpAddress(t, next), "/metrics", 200, `distrifs_cluster_chunkservers{state="alive"} 1`)
	await(t, httpAddress(t, next), "/metrics", 200, "distrifs_master_raft_voters_available 2")
	last := slices.DeleteFunc(c.Others(next), func(p *cluster.Process) bool { return p == leader })[0]
	if text := await(t, httpAddress(t, last), "/metrics", 200, "distrifs_master_leader 0"); strings.Contains(text, "distrifs_cluster_") {
		t.Error("a follower exports the cluster's totals")
	}

	next.Kill()
	await(t, httpAddress(t, last), "/readyz", 503, "the masters have no leader")
	for _, p := range []*cluster.Process{c.Chunkservers[0], mount.Process} {
		await(t, httpAddress(t, p), "/readyz", 503, "no contact with a master")
		await(t, httpAddress(t, p), "/healthz", 200, "ok")
	}
	next.Launch()
	for _, p := range []*cluster.Process{last, c.Chunkservers[0], mount.Process} {
		await(t, httpAddress(t, p), "/readyz", 200, "ok")
	}
}

func TestLocalClusterGivesEachProcessAnHTTPAddress(t *testing.T) {
	cluster.WithRaceDetector(t)
	t.Parallel()
	c := cluster.Bare(t)
	dir, mount, port := filepath.Join(c.Dir, "cluster"), t.TempDir(), cluster.FreePorts(t, 3)
	distrifs := func(args ...string) *cluster.Job {
		return c.Command(c.Dir, cluster.Binary(t, "distrifs"), append(args, "--dir", dir)...)
	}
	t.Cleanup(func() { distrifs("down", "--purge").Must() })
	up := []string{"up", "--detach", "--chunkservers=1", "--mount", mount, "--port", strconv.Itoa(port)}
	restart := func(args ...string) (out string, addresses []string) {
		out = distrifs(slices.Concat(up, args)...).Must()
		var file struct{ Processes []struct{ Role, HTTP string } }
		text, err := os.ReadFile(filepath.Join(dir, "cluster.json"))
		expect.NoError(t, err)
		expect.NoError(t, json.Unmarshal(text, &file))
		for _, p := range file.Processes {
			if p.HTTP != "" {
				await(t, p.HTTP, "/metrics", 200, fmt.Sprintf("distrifs_ready{role=%q} 1", p.Role))
				await(t, p.HTTP, "/debug/pprof/heap", 404, "")
				addresses = append(addresses, p.HTTP)
			}
		}
		distrifs("down").Must()
		return out, addresses
	}

	chosen := "127.0.0.1:" + strconv.Itoa(port+2)
	out, first := restart("--http", chosen)
	if len(first) != 3 || first[0] != chosen || !strings.Contains(out, "http://"+chosen+"/") {
		t.Fatalf("addresses %v\n%s", first, out)
	}
	taken, err := net.Listen("tcp", first[1])
	expect.NoError(t, err)
	defer taken.Close()
	if _, second := restart(); len(second) != 3 || second[0] != chosen || second[1] == first[1] {
		t.Errorf("addresses %v after %v, of which the second is taken", second, first)
	}
	if out, none := restart("--http=none"); len(none) > 0 || strings.Contains(out, "http://") {
		t.Errorf("addresses %v\n%s", none, out)
	}
	for _, bad := range []string{first[1], strconv.Itoa(port + 1), "127.0.0.1:port"} {
		if out, err := distrifs(slices.Concat(up, []string{"--http", bad})...).Wait(limit); err == nil || !strings.Contains(out, "--http") {
			t.Errorf("--http %s: %v\n%s", bad, err, out)
		}
	}
}
