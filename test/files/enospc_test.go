package files

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// smallDisks mounts a cluster with one chunkserver for each set of tmpfs options. The mount is
// hard, so an ENOSPC cannot come from giving up.
func smallDisks(t *testing.T, options ...string) string {
	t.Helper()
	c := cluster.Start(t, cluster.Options{Chunkservers: len(options), DiskBytes: 16 << 20})
	for i, p := range c.Chunkservers {
		expect.NoError(t, unix.Mount("", p.Dir, "", unix.MS_REMOUNT, options[i]))
	}
	return c.Mount().Path
}

func wantENOSPC(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("got %v, want ENOSPC", err)
	}
}

func writeKiB(path string, n int) error {
	return os.WriteFile(path, bytes.Repeat([]byte{7}, n<<10), 0o644)
}

func awaitStatfs(t *testing.T, dir, what string, ok func(unix.Statfs_t) bool) (st unix.Statfs_t) {
	t.Helper()
	cluster.Until(t, time.Minute, what, func() error {
		if err := unix.Statfs(dir, &st); err != nil || ok(st) {
			return err
		}
		return fmt.Errorf("statfs: %+v", st)
	})
	return st
}

func fallocatePath(path string, mode uint32, off, n int64) error {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	return errors.Join(unix.Fallocate(int(f.Fd()), mode, off, n), f.Close())
}

func TestDfOnUnequalDisks(t *testing.T) {
	t.Parallel()
	dir := smallDisks(t, "size=20m", "size=20m", "size=900m")
	isSize := func(st unix.Statfs_t) bool { return st.Blocks*uint64(st.Bsize) == 20<<20 }
	awaitStatfs(t, dir, "a size of 20 MiB", isSize)
	wantENOSPC(t, fallocatePath(dir+"/a", 0, 0, 40<<20))
	expect.NoError(t, fallocatePath(dir+"/a", 0, 0, 19<<20))
	expect.NoError(t, os.Remove(dir+"/a"))
	for i := range 17 {
		expect.NoError(t, writeKiB(fmt.Sprint(dir, "/f", i), 1<<10))
	}
	for i := range 3 {
		wantENOSPC(t, writeKiB(fmt.Sprint(dir, "/g", i), 8<<10))
	}
	awaitStatfs(t, dir, "a full filesystem of the same size", func(st unix.Statfs_t) bool { return isSize(st) && st.Bavail == 0 })
}

func TestFreedSpaceIsUsableAtOnce(t *testing.T) {
	t.Parallel()
	for name, free := range map[string]func(string) error{
		"unlink":                  os.Remove,
		"truncate":                func(path string) error { return os.Truncate(path, 0) },
		"truncate within a chunk": func(path string) error { return os.Truncate(path, 100) },
		"rename over":             func(path string) error { return errors.Join(writeKiB(path+"~", 0), os.Rename(path+"~", path)) },
		"punch": func(path string) error {
			return fallocatePath(path, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 4096, 32<<20)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name == "truncate within a chunk" {
				cluster.NeedsLeases(t)
			}
			dir := smallDisks(t, "size=16m", "size=16m", "size=16m")
			expect.NoError(t, writeKiB(dir+"/a", 12<<10))
			expect.NoError(t, free(dir+"/a"))
			expect.NoError(t, writeKiB(dir+"/b", 12<<10))
			wantENOSPC(t, writeKiB(dir+"/c", 12<<10))
			expect.NoError(t, free(dir+"/b"))
			expect.NoError(t, writeKiB(dir+"/d", 10<<10))
		})
	}
}

func freeKiB(t *testing.T, dir string) int {
	t.Helper()
	var st unix.Statfs_t
	expect.NoError(t, unix.Statfs(dir, &st))
	return int(st.Bavail) * int(st.Bsize) >> 10
}

// wantFree checks df once. The margin is for footers and checksums.
func wantFree(t *testing.T, dir, when string, kib int) {
	t.Helper()
	if got := freeKiB(t, dir); got < kib-256 || got > kib+256 {
		t.Fatalf("%s: %d KiB are free, want %d", when, got, kib)
	}
}

func TestDfShowsEachChangeAtOnce(t *testing.T) {
	t.Parallel()
	dir := smallDisks(t, "size=32m", "size=32m", "size=32m")
	awaitStatfs(t, dir, "all disks", func(st unix.Statfs_t) bool { return st.Blocks*uint64(st.Bsize) == 32<<20 })
	free := freeKiB(t, dir)
	for _, name := range []string{"/a", "/b", "/c", "/d"} {
		expect.NoError(t, writeKiB(dir+name, 4<<10))
	}
	wantFree(t, dir, "after the writes", free-16<<10)
	expect.NoError(t, os.Remove(dir+"/a"))
	wantFree(t, dir, "after an unlink", free-12<<10)
	expect.NoError(t, os.Truncate(dir+"/b", 0))
	wantFree(t, dir, "after a truncation", free-8<<10)
	expect.NoError(t, fallocatePath(dir+"/c", unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 1<<20, 2<<20))
	wantFree(t, dir, "after a punch", free-6<<10)
	held, err := os.Open(dir + "/d")
	expect.NoError(t, err)
	defer held.Close()
	expect.NoError(t, os.Remove(dir+"/d"))
	wantFree(t, dir, "while an unlinked file is open", free-6<<10)
	expect.NoError(t, writeKiB(dir+"/rest", freeKiB(t, dir)-256))
}

func TestInodesRunOut(t *testing.T) {
	t.Parallel()
	dir := smallDisks(t, "nr_inodes=290", "nr_inodes=295", "nr_inodes=1000")
	free := awaitStatfs(t, dir, "few inodes", func(st unix.Statfs_t) bool { return st.Ffree < 40 }).Ffree
	var err error
	var files uint64
	for ; err == nil && files < 100; files++ {
		err = writeKiB(filepath.Join(dir, fmt.Sprint(files)), 9)
	}
	if wantENOSPC(t, err); files+3 < free || files > free+3 { // the chunkservers make a few files of their own
		t.Errorf("%d inodes were free, and file %d failed", free, files)
	}
	awaitStatfs(t, dir, "no inodes", func(st unix.Statfs_t) bool { return st.Ffree == 0 })
	wantENOSPC(t, writeKiB(dir+"/more", 9))
	for i := range 8 {
		expect.NoError(t, os.Remove(filepath.Join(dir, fmt.Sprint(i))))
	}
	expect.NoError(t, writeKiB(dir+"/again", 9))
}
