package programs

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// site is one of the manual's two clusters. The mirror's export /postgres stands for /db.
type site struct {
	*cluster.Cluster
	mount       *cluster.Mount
	credentials string
}

// typed runs a command of the manual, with the credentials that it says to add.
func typed(sites map[string]*site, line string) *cluster.Job {
	line, _, _ = strings.Cut(line, "#")
	args := strings.Fields(line)[1:]
	if args[0] == "--master" {
		return sites[args[1]].Tool(args[2:]...)
	}
	var named []*site
	for i, arg := range args {
		if name, ok := strings.CutSuffix(arg, ":/db"); ok {
			args[i], named = sites[name].MasterList()+":/postgres", append(named, sites[name])
		}
	}
	if len(named) == 2 {
		args = append(args, "--source-credentials", named[0].credentials)
	}
	return named[0].Tool(append(args, "--target-credentials", named[len(named)-1].credentials)...)
}

// The commands are those of docs/MIRRORING.md. The clusters differ in credentials and chunk size.
func TestMirrorRunbook(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/MIRRORING.md")
	expect.NoError(t, err)
	var blocks [][]string
	for _, match := range regexp.MustCompile("(?s)```sh\n(.*?)\n```").FindAllStringSubmatch(string(page), -1) {
		blocks = append(blocks, strings.Split(match[1], "\n"))
	}
	if len(blocks) != 4 {
		t.Fatalf("the page has %d blocks of commands", len(blocks))
	}
	sites := map[string]*site{}
	for name, chunkSize := range map[string]int64{"main": 0, "offsite": 4 << 20} {
		c := cluster.Start(t, cluster.Options{Secure: true, Chunkservers: 1, ChunkSize: chunkSize, Plain: true})
		sites[name] = &site{Cluster: c, mount: c.Mount()}
	}
	main, offsite := sites["main"], sites["offsite"]
	p := newPostgres(t, main.Cluster, main.mount)
	offsite.Tool("mkdir", ":/postgres").Must()
	for _, s := range sites {
		s.credentials = s.Join("mirror", auth.RoleClient, &pb.Export{Path: "/postgres", Manage: true})
	}
	main.Tool("mkdir", "-p", ":/outer/inner").Must()
	exports := []string{"--source-credentials", main.Join("outer", auth.RoleClient, &pb.Export{Path: "/outer", Manage: true}),
		"--target-credentials", main.Join("inner", auth.RoleClient, &pb.Export{Path: "/outer/inner", Manage: true})}
	if out, _ := main.Tool(append([]string{"mirror", ":/outer", ":/outer/inner", "--once"}, exports...)...).Wait(limit); !strings.Contains(out, "inside its source") {
		t.Errorf("a target in its source, with an export of its own: %s", out)
	}
	follow := func(lines []string) (out string) {
		for _, line := range lines {
			out += typed(sites, line).Must()
		}
		t.Log(out)
		return out
	}
	p.launch(t)
	p.run(t, `pgbench -q -i -s 1 2>&1; pgbench -n -t 50 2>&1`)
	load := p.start(`pgbench -n -c 2 -R 50 -T 3600 2>&1`)
	mirror := typed(sites, strings.Replace(blocks[0][0], "5m", "2s", 1))
	rounds := func(n int) {
		cluster.Until(t, limit, "more rounds are done", func() error {
			if mirror.Done() || load.Done() {
				t.Fatalf("%s\n%s", mirror.Output(), tail(load.Output()))
			}
			if done := strings.Count(mirror.Output(), " changed, "); done < n {
				return fmt.Errorf("%d are", done)
			}
			return nil
		})
	}
	rounds(1)
	follow(blocks[0][1:])
	transactions := func(p *postgres) (n int) {
		fmt.Sscan(p.query(t, "SELECT count(*) FROM pgbench_history"), &n)
		return n
	}
	known := transactions(p)
	rounds(strings.Count(mirror.Output(), " changed, ") + 2) // the second has begun since
	copy := &postgres{c: offsite.Cluster, dir: filepath.Join(offsite.mount.Path, "postgres"), socket: p.socket}
	copy.run(t, `! touch PG_VERSION 2>&1`)

	for _, server := range slices.Concat(main.Masters, main.Chunkservers) {
		server.Kill()
	}
	pids := copy.run(t, `read -r server <postmaster.pid; echo $server $(pgrep -P $server)`)
	main.mount.Kill()
	run(t, offsite.Cluster, "/", `kill -9 $1 2>/dev/null || true; for pid in $1; do while kill -0 $pid 2>/dev/null; do sleep 0.02; done; done`, strings.TrimSpace(pids))
	follow(blocks[1])
	copy.launch(t)
	copy.check(t, known)
	copy.run(t, `pgbench -n -t 100 2>&1`)

	main.Restart()
	main.mount = main.Mount()
	if out, err := mirror.Wait(limit); err == nil || !strings.Contains(out, "has been promoted") {
		t.Errorf("the old mirror has ended with %v: %s", err, out)
	}
	follow(blocks[2])
	copy.run(t, `pgbench -n -t 100 2>&1`)
	known = transactions(copy)
	copy.run(t, `pg_ctl -D . -m fast -w stop`)

	if out := follow(blocks[3]); !strings.Contains(out, ": 0 names changed, 0 B sent") {
		t.Errorf("turning the mirror round has sent something:\n%s", out)
	}
	p.dir = filepath.Join(main.mount.Path, "postgres")
	p.launch(t)
	p.check(t, known)
	p.run(t, `pg_ctl -D . -m fast -w stop; pg_checksums --check -D .`)
	for _, s := range sites {
		if s.BackgroundDone() != nil { // it may just have asked for a second replica
			s.WaitHealthy(limit)
		}
		s.Tool("fsck").Must()
	}
}
