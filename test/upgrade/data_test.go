package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

func TestMain(m *testing.M) { cluster.Main(m) }

func init() { cluster.WithoutRaceDetector() }

// manifest prints everything about the current directory's tree that must survive an upgrade.
// The journal's mtime is left out because recovering its length may set it.
const manifest = `export LC_ALL=C
find . -printf '%p %y mode=%m owner=%U:%G links=%n inode=%i %l\n' | sort
find . ! -name journal -printf '%p mtime=%T@\n' | sort
find . -type c -exec stat -c '%n device=%t:%T' {} +
find . -type f -print0 | sort -z | xargs -0 sha256sum
find . -print0 | sort -z | xargs -0 getfattr -h -d -m '^(user|system)' -e hex`

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func servers(c *cluster.Cluster) []*cluster.Process {
	return append([]*cluster.Process{c.Master}, c.Chunkservers...)
}

// blankCluster returns a stopped cluster without directories.
func blankCluster(t *testing.T) *cluster.Cluster {
	c := cluster.Start(t, cluster.Options{ChunkSize: 1 << 20, Memory: true, MasterArgs: []string{"--session-timeout", "5s"}})
	c.Stop()
	for _, p := range servers(c) {
		check(t, os.RemoveAll(p.Dir))
	}
	return c
}

func wantManifest(t *testing.T, c *cluster.Cluster, m *cluster.Mount, want string) {
	t.Helper()
	if got := c.Shell(filepath.Join(m.Path, "tree"), manifest); got != want {
		t.Fatalf("%s shows\n%s\nwant\n%s", m.Name, got, want)
	}
}

func wantLevel(t *testing.T, c *cluster.Cluster, want uint32) {
	t.Helper()
	if status, err := c.Status(); status.GetFeatureLevel() != want {
		t.Fatalf("feature level %d (%v), want %d", status.GetFeatureLevel(), err, want)
	}
}

// untilSuccess repeats a command of the CLI until it succeeds.
func untilSuccess(t *testing.T, c *cluster.Cluster, args ...string) {
	t.Helper()
	cluster.Until(t, cluster.StartLimit, strings.Join(args, " ")+" succeeds", func() error {
		out, err := c.Tool(args...).Wait(cluster.StopLimit)
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}

func TestReleasedDataOpensWhole(t *testing.T) {
	archives, err := filepath.Glob("testdata/*.tar.gz")
	if len(archives) < 2 {
		t.Fatalf("archives: %v (%v)", archives, err)
	}
	for _, archive := range archives {
		t.Run(filepath.Base(archive), func(t *testing.T) {
			t.Parallel()
			c := blankCluster(t)
			c.Command(".", "tar", "-xzf", archive, "-C", c.Dir).Must()
			want, err := os.ReadFile(filepath.Join(c.Dir, "manifest"))
			check(t, err)
			c.Restart()
			wantLevel(t, c, 1)
			m := c.Mount()
			wantManifest(t, c, m, string(want))
			c.Shell(m.Path, "cp tree/large new && sync new")

			untilSuccess(t, c, "feature-level", "2") // once the killed mount's session has expired
			c.Restart()
			wantLevel(t, c, 2)
			m.Remount()
			wantManifest(t, c, m, string(want))
			c.Shell(m.Path, `cmp tree/large new && echo more >>tree/journal && test "$(tail -n 2 tree/journal | xargs)" = "record 19 more"`)
			untilSuccess(t, c, "fsck")
		})
	}
}

func TestReleasedDirectoryRestores(t *testing.T) {
	for _, archive := range []string{"609711c-clean.tar.gz", "609711c-killed.tar.gz"} {
		t.Run(archive, func(t *testing.T) {
			t.Parallel()
			c := blankCluster(t)
			c.Command(".", "tar", "-xzf", filepath.Join("testdata", archive), "-C", c.Dir).Must()
			want, err := os.ReadFile(filepath.Join(c.Dir, "manifest"))
			check(t, err)
			const hashes = "sha256sum copy/*"
			before := c.Shell(c.Dir, "mv master copy && "+hashes)
			c.Tool("restore", filepath.Join(c.Dir, "copy"), "--dir", c.Master.Dir).Must()
			if after := c.Shell(c.Dir, hashes); after != before {
				t.Errorf("the source changed from\n%s\nto\n%s", before, after)
			}
			c.Master.Args = append(c.Master.Args, "--lease-time", "2s", "--dead-after", "3s")
			c.Restart()
			wantLevel(t, c, 3)
			wantManifest(t, c, c.Mount(), string(want))
			untilSuccess(t, c, "fsck")
		})
	}
}
