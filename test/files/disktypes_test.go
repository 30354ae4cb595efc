package files

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// usedMiB measures the disk of a chunkserver.
func usedMiB(t *testing.T, c *cluster.Cluster, p *cluster.Process) int {
	t.Helper()
	used, err := strconv.Atoi(strings.TrimSpace(c.Shell(p.Dir, "sync -f .; df -m --output=used . | tail -1")))
	expect.NoError(t, err)
	return used
}

// The second round needs the space of files that may not have been unlinked yet.
func TestFallocateTakesWhatDfOffers(t *testing.T) {
	for name, test := range map[string]struct {
		o     cluster.Options
		sizes []string
	}{
		"equal":   {o: cluster.Options{DiskBytes: 32 << 20, ChunkSize: 4 << 20}},
		"unequal": {cluster.Options{DiskBytes: 64 << 20, ChunkSize: 4 << 20, Chunkservers: 4, MinReplicas: 3}, []string{"20m", "33m", "47m"}},
		"xfs":     {o: cluster.Options{DiskBytes: 300 << 20, DiskType: "xfs", Chunkservers: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test.o.Memory = true
			c := cluster.Start(t, test.o)
			for i, size := range test.sizes {
				c.Shell("/", fmt.Sprintf("mount -o remount,size=%s %s", size, c.Chunkservers[i].Dir))
			}
			c.Shell(c.Mount().Path, `echo >written; rm written
				for round in 1 2; do
					offered=$(df -k --output=avail . | tail -1); test $offered -gt 28000
					fallocate -l $((offered))K all; rm all
				done`)
		})
	}
}

func TestRepairKeepsSnapshotsShared(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 2, Replicas: 2, MinReplicas: 1, ChunkSize: 4 << 20, Memory: true, DiskBytes: 300 << 20, DiskType: "xfs"})
	m, empty := c.Mount(), usedMiB(t, c, c.Chunkservers[0])
	c.Shell(m.Path, "mkdir db; dd if=/dev/urandom of=db/table bs=1M count=4 conv=fsync status=none")
	const sums = "md5sum db/table db/.snapshots/*/table"
	for i := range 6 {
		c.Tool("snapshot", "create", ":/db", fmt.Sprint("s", i)).Must()
		c.Shell(m.Path, fmt.Sprintf("dd if=/dev/urandom of=db/table bs=4k seek=%d count=1 conv=notrunc,fsync status=none", 100*i))
	}
	want, added := c.Shell(m.Path, sums), c.AddChunkserver()
	c.WaitAlive()
	c.Chunkservers[1].Kill()
	c.WaitAlive()
	c.WaitHealthy(time.Minute)
	if used := usedMiB(t, c, added) - empty; used > 7 {
		t.Errorf("seven versions of 4 MiB take %d MiB on the repaired chunkserver", used)
	}
	c.Chunkservers[0].Kill()
	if got := c.Shell(c.Mount().Path, sums); got != want {
		t.Errorf("the copies have\n%swant\n%s", got, want)
	}
}

func TestBtrfsCompressesReplicas(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true, DiskBytes: 160 << 20, DiskType: "btrfs,compress-force=zstd"})
	m, server := c.Mount(), c.Chunkservers[0]
	const text = "text() { head -c 20M < <(yes 'a request was served in time'); }\n"
	step := func(script string, least, most int) {
		t.Helper()
		before := usedMiB(t, c, server)
		c.Shell(m.Path, text+script)
		if grown := usedMiB(t, c, server) - before; grown < least || grown > most {
			t.Errorf("%s: takes %d MiB, want %d to %d", script, grown, least, most)
		}
	}
	step("text >large; sync large", 0, 3)
	step("echo >grown; sync grown; text >>grown; sync grown", 0, 3)
	step("fallocate -l 10M reserved", 9, 12)

	// A full disk refuses writes, loses nothing, and compresses again once there is space.
	c.Shell(m.Path, `[[ $(LC_ALL=C dd if=/dev/urandom of=filler bs=1M count=200 conv=fsync 2>&1) = *"No space left"* ]]`)
	c.Shell(c.Mount().Path, text+"text | cmp - large; rm filler; df .")
	cluster.Until(t, time.Minute, "a write succeeds", func() error {
		_, err := c.Command(m.Path, "bash", "-c", text+"text >again && sync again && text | cmp - again").Wait(cluster.JobLimit)
		return err
	})
	step("text >last; sync last; text | cmp - last", -200, 3)
}
