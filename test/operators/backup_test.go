package operators

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
)

// The runbook of docs/BACKUP.md.
func TestRestoreRunbook(t *testing.T) {
	testsize.Timers(t)
	scheduled := filepath.Join(t.TempDir(), "scheduled")
	c := cluster.Start(t, cluster.Options{ChunkSize: 1 << 20, Memory: true, MasterArgs: []string{
		"--lease-time", "2s", "--dead-after", "3s", "--backup-dir", scheduled,
	}})
	run := func(succeeds bool, want string, args ...string) string {
		t.Helper()
		out, err := c.Tool(args...).Wait(cluster.JobLimit)
		if (err == nil) != succeeds || !strings.Contains(out, want) || !succeeds && args[0] != "fsck" && strings.Count(out, "\n") != 1 {
			t.Fatalf("distrifs %v: %v, want %q in\n%s", args, err, want, out)
		}
		return out
	}
	await := func(want string, args ...string) {
		t.Helper()
		cluster.Until(t, cluster.StartLimit, fmt.Sprintf("%v shows %q", args, want), func() error {
			if out, _ := c.Tool(args...).Wait(cluster.JobLimit); !strings.Contains(out, want) {
				return fmt.Errorf("it shows\n%s", out)
			}
			return nil
		})
	}
	m, old := c.Mount(), c.Mount("--io-timeout", "1s")
	file, fresh := filepath.Join(c.Dir, "monday.backup"), filepath.Join(c.Dir, "restored")
	await(filepath.Join(scheduled, "distrifs-"), "status")
	c.Shell(m.Path, "seq 400000 >kept && echo doomed >doomed && sync kept doomed .")

	run(true, "stored on DistriFS", "backup", filepath.Join(m.Path, "inside.backup"))
	c.Shell(m.Path, "rm inside.backup && sync .")

	var saved struct{ Bytes int64 }
	err := json.Unmarshal([]byte(run(true, `"cluster"`, "backup", "--json", file)), &saved)
	if stat, statErr := os.Stat(file); err != nil || statErr != nil || stat.Mode() != 0o600 || stat.Size() != saved.Bytes {
		t.Fatalf("the backup: %v, %v, %v", stat, err, statErr)
	}
	c.Shell(c.Dir, "echo notes >notes && head -c 100 monday.backup >short")
	run(false, "is not a backup", "backup", filepath.Join(c.Dir, "notes"))
	run(false, "not a DistriFS backup", "restore", filepath.Join(c.Dir, "notes"), "--dir", fresh)
	run(false, "truncated", "restore", filepath.Join(c.Dir, "short"), "--dir", fresh)
	run(false, "held by process", "restore", c.Master.Dir, "--dir", fresh)
	run(false, "not empty", "restore", file, "--dir", c.Master.Dir)
	run(false, "no restore is waiting", "write-off", "1")

	c.Shell(m.Path, "echo secret >secret && rm doomed && sync secret .")
	cluster.Until(t, cluster.StartLimit, "the replicas of doomed are deleted", func() error {
		_, err := c.Command(c.Dir, "bash", "-c", "! grep -rqs doomed chunkserver-?/??").Wait(cluster.JobLimit)
		return err
	})
	m.Stop()
	absent := c.Chunkservers[2]
	c.Master.Kill()
	absent.Kill()

	run(true, " of start #1, taken ", "restore", file, "--dir", filepath.Join(c.Dir, "scratch"))
	run(true, "restored cluster", "restore", file, "--dir", fresh)
	c.Master.Args[1] = fresh
	c.Master.Launch()
	await("NOT SERVING YET", "status")
	run(false, "distrifs write-off", "backup", file)
	run(true, "written off", "write-off", absent.Address)
	await("/doomed: lost", "fsck")
	run(false, "4 chunks: 1 lost", "fsck")

	c.Shell(c.Dir, fmt.Sprintf("! cat %[1]s/secret && ! echo stale >>%[1]s/kept", old.Path))
	m = c.Mount()
	c.Shell(m.Path, `seq 400000 | cmp - kept && test ! -e secret && rm doomed && echo new >new && sync new`)
	absent.Launch()
	await(filepath.Join(absent.Dir, "quarantine"), "quarantine")
	c.WaitHealthy(cluster.StartLimit)
	c.Shell(absent.Dir, "grep -rqs secret quarantine")
	run(true, "emptied", "quarantine", "--purge", "1", "2", "3")
	await("no chunkserver has", "quarantine")
	c.Shell(c.Dir, "! grep -rqs secret chunkserver-?/")
	await("0 lost, 0 under-replicated, 0 stale, 0 orphaned", "fsck")

	c.Master.Stop()
	c.Master.Args[1] = c.Master.Dir
	c.Master.Launch()
	// It refuses to serve at first, and exits as soon as a chunkserver tells it of its successor.
	if code := c.Master.Wait(cluster.StartLimit); code == 0 || !strings.Contains(c.Master.Output(), "has replaced this one") {
		t.Errorf("the old master exited with %d:\n%s", code, c.Master.Output())
	}
}
