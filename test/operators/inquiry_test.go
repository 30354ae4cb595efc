package operators

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// untilShown repeats a command until its output, with single spaces, contains a text.
func untilShown(t *testing.T, c *cluster.Cluster, want string, args ...string) (out string) {
	t.Helper()
	cluster.Until(t, time.Minute, fmt.Sprint("distrifs ", args, " shows ", want), func() error {
		out, _ = c.Tool(args...).Wait(webLimit)
		if !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
			return fmt.Errorf("it printed:\n%s", out)
		}
		return nil
	})
	t.Logf("distrifs %s\n%s", strings.Join(args, " "), out)
	return out
}

func TestLocksNamesHoldersAndWaiters(t *testing.T) {
	t.Parallel()
	cluster.NeedsLeases(t)
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true, Background: -1})
	a, b, one := c.Mount(), c.Mount(), dial(t, c, "sdk")
	tool(t, c, 0, "no locks", "locks")
	expect.NoError(t, one.MkdirAll(t.Context(), "/jobs", 0o777))
	write(t, one, "/jobs/nightly.lock", 0)
	write(t, one, "/\x1b[2J", 0)

	f, err := one.OpenFile(t.Context(), "/\x1b[2J", os.O_RDWR, 0)
	expect.NoError(t, err)
	_, err = f.SetLock(t.Context(), client.Lock{Owner: 1, Mode: client.LockShared, Start: 10, End: 19}, false)
	expect.NoError(t, err)
	for range 2 { // the listing recalls nothing
		tool(t, c, 0, `"delegated": true`, "locks", "--json")
	}
	untilShown(t, c, `"/\x1b[2J" held fcntl shared 10-19`, "locks")

	host, _ := os.Hostname()
	holder := c.Command(a.Path, "flock", "--no-fork", "jobs/nightly.lock", "sleep", "600")
	untilShown(t, c, fmt.Sprintf("%s %d sleep", host, holder.Pid()), "locks")
	waiter := c.Command(b.Path, "flock", "--shared", "jobs/nightly.lock", "true")
	untilShown(t, c, "/jobs/nightly.lock waiting flock shared all", "locks")
	for _, path := range []string{":/jobs", ":/jobs/nightly.lock", b.Path + "/jobs"} {
		if out := tool(t, c, 0, fmt.Sprint(waiter.Pid(), " flock"), "locks", path); strings.Count(out, "\n") != 3 || strings.Index(out, "held") > strings.Index(out, "waiting") {
			t.Errorf("locks %s:\n%s", path, out)
		}
	}
	c.Master.Kill()
	c.Master.Launch()
	untilShown(t, c, fmt.Sprintf("%s %d sleep", host, holder.Pid()), "locks")
	holder.Kill()
	waiter.Must()
	untilShown(t, c, "no locks", "locks", ":/jobs")
}

type foundFile struct {
	Path   string
	Inode  uint64
	KeptBy string `json:"kept_by"`
	Chunks []struct{ Copies []struct{ Chunk string } }
}

func findFiles(t *testing.T, c *cluster.Cluster, args ...string) []foundFile {
	t.Helper()
	var reply struct{ Files []foundFile }
	expect.NoError(t, json.Unmarshal([]byte(tool(t, c, 0, "", append([]string{"files", "--json"}, args...)...)), &reply))
	return reply.Files
}

func TestFilesFindsChunksWhereverTheyAreKept(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{
		Replicas: 2, MinReplicas: 1, Racks: 3, ChunkSize: 1 << 20, Memory: true, Secure: true, Background: -1, MasterArgs: []string{"--repair-delay", "1h"},
	})
	one := c.Client()
	expect.NoError(t, one.MkdirAll(t.Context(), "/v", 0o777))
	write(t, one, "/v/old", 10)
	tool(t, c, 0, "", "snapshot", "create", ":/v", "s")
	tool(t, c, 0, "", "rm", ":/v/old")
	tool(t, c, 0, "", "trash", "set", ":/v", "--keep", "1d")
	write(t, one, "/v/removed", 10)
	tool(t, c, 0, "", "rm", ":/v/removed")
	write(t, one, "/big", 2<<20+1)
	write(t, one, "/coded", 1<<20)
	expect.NoError(t, one.OS(t.Context()).Link("/big", "/link"))
	tool(t, c, 0, "", "policy", "set", ":/coded", "--erasure", "2+1", "--after", "1s")
	untilShown(t, c, "ok 2+1 shards", "files", ":/coded")
	untilShown(t, c, "ok 2 replicas", "files", ":/big")
	tool(t, c, 0, "no files", "files", "--lost")
	tool(t, c, 0, `"files": []`, "files", "--degraded", "--json")

	var all []string
	for _, node := range []string{"1", "2", "3"} {
		for _, f := range findFiles(t, c, "--chunkserver", node) {
			name := f.KeptBy + f.Path
			if slices.Contains(all, name) {
				continue
			}
			all = append(all, name)
			copies := f.Chunks[0].Copies
			file, _ := filepath.Glob(c.Dir + "/chunkserver-?/??/chunk-*" + copies[0].Chunk[4:])
			for _, by := range [][]string{{"--inode", fmt.Sprint(f.Inode)}, {"--chunk", copies[len(copies)-1].Chunk}, {"--chunk", file[0]}} {
				if found := findFiles(t, c, by...); !slices.ContainsFunc(found, func(g foundFile) bool { return g.KeptBy+g.Path == name }) {
					t.Errorf("files %v finds %v, but not %s", by, found, name)
				}
			}
		}
	}
	if slices.Sort(all); strings.Join(all, " ") != "/big /coded /link snapshot/v/.snapshots/s/old trash/v/removed" {
		t.Errorf("the chunkservers have %v", all)
	}

	viewer := c.Join("wall", auth.RoleViewer, nil)
	for line, want := range map[string]string{
		"files":                                "exactly one of",
		"files --lost :/big":                   "exactly one of",
		"files :/absent":                       "not found",
		"files --inode x":                      "--inode needs a number",
		"files --inode 987654":                 "no file, snapshot or trash entry",
		"files --chunk zz":                     "--chunk needs an ID",
		"files --chunk ffffff":                 "never had such a chunk",
		"files --chunkserver 9":                "no chunkserver has",
		"files --chunkserver 1 --disk /none":   "its data directories are",
		"locks a b":                            "unexpected argument",
		"decommission 1 --disk=":               "--disk needs a directory",
		"decommission 1 --disk /none":          "its data directories are",
		"locks --credentials " + viewer:        "needs the role admin",
		"files --lost --credentials " + viewer: "needs the role admin",
	} {
		if out := tool(t, c, 1, want, strings.Fields(line)...); strings.Count(out, "\n") != 1 {
			t.Errorf("%s printed %q", line, out)
		}
	}

	expect.NoError(t, one.Sync(t.Context()))
	c.Chunkservers[0].Kill()
	untilShown(t, c, "degraded 1 /coded", "files", "--degraded")
	untilShown(t, c, "DOWN", "files", ":/coded")
	c.Chunkservers[1].Kill()
	c.Chunkservers[2].Kill()
	for _, want := range []string{"lost 3 /big", "lost 1 /coded", "lost 1 /v/removed (in the trash)", "lost 1 /v/.snapshots/s/old"} {
		untilShown(t, c, want, "files", "--lost")
	}
}

func TestErrorsNameTheFile(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true, Secure: true, Background: -1})
	one, m := c.Client(), c.Mount("-o", "no-short-circuit,io-timeout=2s")
	expect.NoError(t, one.MkdirAll(t.Context(), "/hr", 0o777))
	write(t, one, "/hr/payroll", 10_000)
	expect.NoError(t, one.Sync(t.Context()))
	c.Shell(c.Chunkservers[0].Dir, fmt.Sprintf(`for f in ??/chunk-*; do echo damage | dd of=$f conv=notrunc status=none; done
		! cat %s/hr/payroll`, m.Path))
	if want := "path=" + m.Path + "/hr/payroll"; !strings.Contains(m.Output(), want) {
		t.Errorf("no %s in the mount's log:\n%s", want, m.Output())
	}
	untilShown(t, c, `chunk 0 of "/hr/payroll"`, "events")
	if out := tool(t, c, 0, "of chunk 0000", "events", "--credentials", c.Join("wall", auth.RoleViewer, nil)); strings.Contains(out, "payroll") {
		t.Errorf("a viewer sees:\n%s", out)
	}
}

func TestRoutineWorkIsNoEvent(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true, Background: -1})
	tool(t, c, 0, "", "mkdir", ":/db")
	tool(t, c, 0, "", "mirror", ":/db", ":/copy", "--once", "--keep", "1")
	tool(t, c, 0, "", "snapshot", "schedule", ":/db", "--every", "1h", "--keep", "1")
	before := tool(t, c, 0, "schedule of /db", "events")
	untilShown(t, c, "auto-1h", "snapshot", "list", ":/db")
	for range 2 {
		tool(t, c, 0, "", "mirror", ":/db", ":/copy", "--once", "--keep", "1")
	}
	tool(t, c, 0, "", "snapshot", "create", ":/db", "mine")
	tool(t, c, 0, "", "snapshot", "delete", ":/db", "mine")
	added := strings.TrimPrefix(tool(t, c, 0, `deleted the snapshot "mine" of /db`, "events"), before)
	for line := range strings.Lines(added) {
		if !strings.Contains(line, `"mine"`) && !strings.Contains(line, "safe mode") {
			t.Errorf("an event: %s", line)
		}
	}
}

func TestReplacingADiskThatWorks(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 2, ChunkSize: 1 << 20, Memory: true, Background: -1})
	server, settings, fresh := c.Chunkservers[0], filepath.Join(c.Dir, "chunkd.conf"), filepath.Join(c.Dir, "new-disk")
	setDirs := func(dirs ...string) {
		expect.NoError(t, os.WriteFile(settings, []byte("DISTRIFS_DIR="+strings.Join(dirs, ",")), 0o644))
	}
	setDirs(server.Dir)
	server.Stop()
	server.Args = append([]string{"--config", settings}, server.Args[2:]...)
	server.Launch()
	c.WaitAlive()
	one := dial(t, c, "sdk")
	write(t, one, "/data", 4<<20)
	tool(t, c, 1, "last working disk, and 1 chunkserver would remain for 2 replicas: first add a disk", "decommission", server.Address, "--disk", server.Dir)

	c.OwnDisk(fresh, 4<<20) // too small for all
	setDirs(fresh)
	server.Signal(syscall.SIGHUP)
	untilShown(t, c, "now has "+fresh, "events")
	cluster.Until(t, time.Minute, "the old disk is kept", func() error {
		if !strings.Contains(server.Output(), "it stays in use until") {
			return fmt.Errorf("the log has:\n%s", server.Output())
		}
		return nil
	})
	untilShown(t, c, "it stays in use until", "health")
	untilShown(t, c, "which holds 4 chunks", "decommission", server.Address, "--disk", server.Dir+"/")
	untilShown(t, c, "for other chunkservers to take", "status", "--disks")
	untilShown(t, c, "waiting for space to drain to", "health")
	untilShown(t, c, "/data", "files", "--chunkserver", server.Address, "--disk", server.Dir)
	if out := tool(t, c, 0, "add --disk "+server.Dir, "decommission", server.Address, "--cancel"); strings.Contains(out, "cancelled") {
		t.Errorf("the drain goes on, but it says:\n%s", out)
	}
	tool(t, c, 0, "nothing to cancel", "decommission", server.Address, "--disk", fresh, "--cancel")
	tool(t, c, 0, "nothing to cancel", "rebalance", "--cancel")
	tool(t, c, 0, "nothing to end", "maintenance", server.Address, "off")
	if out := tool(t, c, 0, "started the decommissioning", "events"); strings.Contains(out, " ended ") {
		t.Errorf("the drain goes on, but the events are:\n%s", out)
	}
	tool(t, c, 0, "cancelled; it keeps", "decommission", server.Address, "--disk", server.Dir, "--cancel")
	tool(t, c, 0, "ended the decommissioning", "events")
	tool(t, c, 0, `"decommissioned": false`, "decommission", server.Address, "--disk", server.Dir, "--cancel", "--json")
	tool(t, c, 0, "", "decommission", server.Address, "--disk", server.Dir)

	setDirs(server.Dir, fresh)
	server.Kill()
	server.Launch()
	c.AddChunkserver()
	untilShown(t, c, server.Dir+" decommissioned: safe to remove", "status")
	setDirs(fresh)
	server.Signal(syscall.SIGHUP)
	untilShown(t, c, "has let go of "+server.Dir, "events")
	setDirs(fresh, filepath.Join(c.Dir, "misspelled"))
	server.Signal(syscall.SIGHUP)
	untilShown(t, c, `misspelled": it does not exist`, "health")
	setDirs(fresh)
	server.Signal(syscall.SIGHUP)
	cluster.Until(t, time.Minute, "health no longer reports the refusal", func() error {
		if out, _ := c.Tool("health", "--json").Wait(webLimit); !strings.Contains(out, "headline") || strings.Contains(out, "refused_reload") {
			return fmt.Errorf("it printed:\n%s", out)
		}
		return nil
	})
	c.WaitHealthy(time.Minute)
	c.Chunkservers[1].Kill()
	if out := tool(t, c, 0, "", "cat", ":/data"); out != strings.Repeat("x", 4<<20) {
		t.Errorf("read %d bytes", len(out))
	}
}
