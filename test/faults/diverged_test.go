package faults

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/blockhash/crctest"
	"github.com/distrifs/distrifs/meta/metatest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// divergedCluster has /file, of which two replicas have missed the overwrite of its second block, as
// after a resync by 0.3.0. It returns the file's contents, and the only replica that has them.
func divergedCluster(t *testing.T, o cluster.Options) (c *cluster.Cluster, content []byte, right cluster.ChunkFile) {
	t.Parallel()
	o.ChunkSize, o.Memory, o.Background = 1<<20, true, -1
	c, content = cluster.Start(t, o), crctest.Blocks('N', 200)
	local := filepath.Join(t.TempDir(), "file")
	expect.NoError(t, os.WriteFile(local, content, 0o644))
	c.Tool("cp", local, ":/file").Must()
	c.WaitHealthy(limit)
	for _, replicas := range c.ChunkFiles() {
		right = replicas[0]
		for _, r := range replicas[1:] {
			file, err := os.OpenFile(r.Path, os.O_WRONLY, 0)
			expect.NoError(t, err)
			_, err = file.WriteAt(crctest.Blocks('O', 1), proto.BlockSize)
			expect.NoError(t, err, file.Close())
		}
	}
	return c, content, right
}

// failing runs the tool, which must fail and print what matches a pattern. It returns the groups.
func failing(t *testing.T, c *cluster.Cluster, pattern string, args ...string) []string {
	t.Helper()
	out, err := c.Tool(args...).Wait(limit)
	match := regexp.MustCompile(pattern).FindStringSubmatch(out)
	if err == nil || match == nil {
		t.Fatalf("%v: %v, want a failure with %q:\n%s", args, err, pattern, out)
	}
	return match
}

func nodeOf(t *testing.T, c *cluster.Cluster, server *cluster.Process) string {
	status, err := c.Status()
	expect.NoError(t, err)
	for _, n := range status.Nodes {
		if n.Address == server.Address {
			return fmt.Sprint(n.Node)
		}
	}
	t.Fatalf("%s is not registered", server.Name)
	return ""
}

const divergedFinding = `/file: diverged: chunk 0 of the file, id (\w+): 1 block differs, at byte 4096 `

func TestDivergedReplicasAreReportedUntilResolved(t *testing.T) { // G3
	c, content, right := divergedCluster(t, cluster.Options{})
	chunk := failing(t, c, divergedFinding, "fsck", "--compare")[1]
	if out := c.Tool("events").Must(); !strings.Contains(out, "replicas differ") {
		t.Errorf("no event:\n%s", out)
	}
	c.Master.Kill()
	c.Master.Launch()
	c.WaitAlive()
	c.WaitHealthy(limit)
	failing(t, c, divergedFinding, "fsck")
	failing(t, c, "replicas that differ", "health")
	failing(t, c, "chunkserver 99 has no current replica", "fsck", "--resolve", chunk, "--keep", "99")

	c.Tool("fsck", "--resolve", chunk, "--keep", nodeOf(t, c, right.Server), "--compare").Must()
	for _, r := range c.ChunkFiles()[right.UUID] {
		if got, err := os.ReadFile(r.Path); err != nil || !bytes.HasPrefix(got, content) {
			t.Errorf("%s lacks the chosen bytes: %v", r.Server.Name, err)
		}
		kept, _ := filepath.Glob(filepath.Join(r.Server.Dir, "quarantine", "chunk-*"))
		if (len(kept) == 1) == (r.Server == right.Server) {
			t.Errorf("%s has %v in quarantine", r.Server.Name, kept)
		}
	}
}

func TestDiskCacheFollowsAResolvedDivergence(t *testing.T) {
	cluster.NeedsLeases(t)
	c, content, right := divergedCluster(t, cluster.Options{})
	cache := filepath.Join(t.TempDir(), "cache")
	read := func() []byte {
		m := c.Mount("--cache-dir", cache)
		defer m.Stop()
		c.Tool("warmup", m.Path).Must()
		return []byte(c.Shell(m.Path, "cat file"))
	}
	cached, keep := read(), right
	for _, r := range c.ChunkFiles()[right.UUID] {
		if bytes.Equal(cached, content) && r.Server != right.Server {
			keep = r
		}
	}
	chunk := failing(t, c, divergedFinding, "fsck", "--compare")[1]
	c.Tool("fsck", "--resolve", chunk, "--keep", nodeOf(t, c, keep.Server)).Must()
	kept, err := os.ReadFile(keep.Path)
	if got := read(); err != nil || bytes.Equal(got, cached) || !bytes.Equal(got, kept[:len(content)]) {
		t.Errorf("a new mount does not read the chosen bytes: %v", err)
	}
}

// Right after an upgrade from 0.3.0 nothing is known yet.
func TestMovesKeepAnUnknownDivergence(t *testing.T) { // L2
	c, content, right := divergedCluster(t, cluster.Options{Chunkservers: 4, Open: true})
	c.Master.Stop()
	expect.NoError(t, metatest.Rewrite(c.Master.Dir, (*metatest.Builder).RequireComparison))
	c.Master.Launch()
	c.WaitHealthy(limit)
	node := nodeOf(t, c, right.Server)
	c.Tool("decommission", node).Must()
	cluster.Until(t, limit, "the move has found the difference", func() error {
		status, err := c.Status()
		if err == nil && status.Chunks.GetComparison().GetDiverged() != 1 {
			err = errors.New("no chunk has diverged")
		}
		return err
	})
	chunk := failing(t, c, divergedFinding, "fsck")[1]
	if got, err := os.ReadFile(right.Path); err != nil || !bytes.HasPrefix(got, content) {
		t.Fatalf("the only right replica is gone: %v", err)
	}
	_, _ = c.Tool("fsck", "--resolve", chunk, "--keep", node).Wait(limit) // it may see the move, which now starts
	cluster.Until(t, limit, "the chunk has moved", func() error {
		if _, err := os.Stat(right.Path); err == nil {
			return errors.New("the replica is still there")
		}
		return nil
	})
	for _, r := range c.ChunkFiles()[right.UUID] {
		if got, err := os.ReadFile(r.Path); err != nil || !bytes.HasPrefix(got, content) {
			t.Errorf("%s lacks the chosen bytes: %v", r.Server.Name, err)
		}
	}
}

func TestComparisonBesideWritesFindsNothing(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{ChunkSize: 1 << 20, Memory: true})
	files := c.Client()
	file, err := files.OS(t.Context()).OpenFile("/file", os.O_RDWR|os.O_CREATE, 0o644)
	expect.NoError(t, err)
	write := func(i int) error { // each block takes turns between two contents
		_, err := file.WriteAt(crctest.Blocks(byte(i/4%2), 2), int64(i%4)*2*proto.BlockSize)
		return errors.Join(err, file.Sync())
	}
	expect.NoError(t, write(0))
	c.WaitHealthy(limit)
	stop, stopped := make(chan struct{}), make(chan error)
	go func() {
		var err error
		for i := 1; err == nil; i++ {
			select {
			case <-stop:
				stopped <- file.Close()
				return
			default:
				err = write(i)
			}
		}
		stopped <- err
	}()
	for range 10 {
		if out, _ := c.Tool("fsck", "--compare").Wait(limit); strings.Contains(out, "diverged") {
			t.Errorf("a false alarm:\n%s", out)
		}
	}
	close(stop)
	expect.NoError(t, <-stopped)
	if out := c.Tool("fsck", "--compare").Must(); !strings.Contains(out, "compared the replicas of") {
		t.Errorf("nothing was compared:\n%s", out)
	}
}
