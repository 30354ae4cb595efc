package files

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

const (
	keepSize  = unix.FALLOC_FL_KEEP_SIZE
	zeroRange = unix.FALLOC_FL_ZERO_RANGE
	punchHole = unix.FALLOC_FL_PUNCH_HOLE | keepSize
)

// smallCluster has chunkservers of 32 MiB, and chunks of 4 MiB.
func smallCluster(t *testing.T, o cluster.Options) (*cluster.Cluster, *cluster.Mount) {
	o.DiskBytes, o.ChunkSize = 32<<20, 4<<20
	c := cluster.Start(t, o)
	m := c.Mount()
	awaitStatfs(t, m.Path, "all disks", func(st unix.Statfs_t) bool { return st.Blocks*uint64(st.Bsize) >= 32<<20 })
	return c, m
}

func writeAt(path string, off int64, data []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(data, off)
	return errors.Join(err, f.Sync(), f.Close())
}

// fillDisks takes the last byte of every running chunkserver's disk.
func fillDisks(t *testing.T, c *cluster.Cluster) {
	for _, p := range c.Chunkservers {
		if p.Running() {
			wantENOSPC(t, writeKiB(p.Dir+"/filler", 32<<10))
		}
	}
}

func TestReservedSpaceCanBeWritten(t *testing.T) {
	t.Parallel()
	c, m := smallCluster(t, cluster.Options{Chunkservers: 4, Replicas: 2})
	modes := []uint32{0, keepSize, zeroRange, zeroRange | keepSize}
	name := func(mode uint32) string { return fmt.Sprint(m.Path, "/mode", mode) }
	for _, mode := range modes {
		expect.NoError(t, writeKiB(name(mode), 1))
		expect.NoError(t, fallocatePath(name(mode), mode, 0, 5<<20))
	}
	expect.NoError(t, writeAt(name(keepSize), 9<<19, []byte("after a gap")))
	expect.NoError(t, os.Truncate(name(zeroRange|keepSize), 1<<20))
	c.Chunkservers[0].Kill()
	c.WaitAlive()
	c.WaitHealthy(time.Minute)
	c.Chunkservers[1].Kill()
	c.Chunkservers[1].Launch()
	c.WaitAlive()
	fillDisks(t, c)
	data := bytes.Repeat([]byte("reserved"), 5<<20/8)
	for _, mode := range modes {
		expect.NoError(t, fallocatePath(name(mode), mode, 0, 5<<20))
		expect.NoError(t, writeAt(name(mode), 0, data))
		if got, err := os.ReadFile(name(mode)); err != nil || !bytes.Equal(got, data) {
			t.Errorf("mode %#x: read %d bytes, %v", mode, len(got), err)
		}
	}
	wantENOSPC(t, writeAt(name(0), 5<<20, data))
}

func TestDfFollowsReservations(t *testing.T) {
	t.Parallel()
	cluster.NeedsLeases(t)
	c, m := smallCluster(t, cluster.Options{})
	dir, file, free := m.Path, m.Path+"/file", freeKiB(t, m.Path)
	want := func(when string, mib int) {
		t.Helper()
		wantFree(t, dir, when, free-mib<<10)
		var st unix.Stat_t
		if expect.NoError(t, unix.Stat(file, &st)); st.Blocks != int64(mib)<<11 {
			t.Fatalf("%s: st_blocks is %d, want %d MiB", when, st.Blocks, mib)
		}
	}
	expect.NoError(t, fallocatePath(file, 0, 0, 10<<20))
	want("after fallocate", 10)
	expect.NoError(t, writeAt(file, 1<<20, bytes.Repeat([]byte{1}, 4<<20)))
	want("after a write", 10)
	expect.NoError(t, fallocatePath(file, keepSize, 10<<20, 10<<20))
	want("after KEEP_SIZE", 20)
	wantENOSPC(t, fallocatePath(file, 0, 0, 40<<20))
	want("after a refusal", 20)
	expect.NoError(t, fallocatePath(file, punchHole, 3<<20, 6<<20))
	expect.NoError(t, fallocatePath(file, punchHole, 17<<20, 1<<20))
	want("after punches", 13)
	expect.NoError(t, fallocatePath(file, zeroRange, 2<<20, 2<<20))
	want("after ZERO_RANGE", 14)
	expect.NoError(t, os.Truncate(file, 11<<20))
	want("after growing", 14)
	expect.NoError(t, os.Truncate(file, 11<<20))
	want("after truncating to the same size", 6)
	expect.NoError(t, os.Truncate(file, 1<<20))
	want("after shrinking", 1)

	// With a chunkserver's word on its free space out of date, only the disks can refuse.
	for _, p := range c.Chunkservers {
		expect.NoError(t, unix.Mount("", p.Dir, "", unix.MS_REMOUNT, "size=16m"))
	}
	wantENOSPC(t, fallocatePath(file, 0, 0, 24<<20))
	free -= 16 << 10
	want("after the disks refused", 1)
}

func TestDeadWriterLeavesNothingInReservedChunks(t *testing.T) {
	testsize.Timers(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{ChunkSize: 1 << 20, Memory: true, MasterArgs: []string{"--lease-time", "1s"}})
	m, other := c.Mount(), c.Mount()
	expect.NoError(t, fallocatePath(m.Path+"/file", keepSize, 0, 3<<20))
	f, err := os.OpenFile(m.Path+"/file", os.O_WRONLY, 0)
	expect.NoError(t, err)
	defer f.Close()
	_, err = f.WriteAt([]byte("uncommitted"), 2<<20)
	expect.NoError(t, err)
	cluster.Until(t, time.Minute, "the write reaches a replica", func() error {
		for _, files := range c.ChunkFiles() {
			if data, _ := os.ReadFile(files[0].Path); bytes.HasPrefix(data, []byte("uncommitted")) {
				return nil
			}
		}
		return errors.New("not yet")
	})
	m.Kill()
	// Whatever was committed stays; what the file grows by reads as zeros.
	c.Shell(other.Path, `size=$(stat -c %s file); truncate -s 3M file; cmp -i $size:0 -n $((3 * 1048576 - size)) file /dev/zero`)
}
