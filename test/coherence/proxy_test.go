package coherence

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
)

func init() {
	cluster.Register("resize and chmod", resizeAndChmod)
	cluster.Register("chmod after chown", chmodAfterChown)
	cluster.Register("cached appends", appendThroughTheCache)
}

// A reply that a notification cancels gives the kernel neither the size nor the mode. G3, G4
func TestKernelGetsANewSizeAndModeTogether(t *testing.T) {
	eachMounter(t, func(c *cluster.Cluster, mount mounter) {
		c.Job("resize and chmod", mount(c).Path, mount(c).Path, "rw").Must()
		c.Job("resize and chmod", mount(c).Path, mount(c, "-o", "ro").Path, "ro").Must()
	})
}

func resizeAndChmod(args []string) error {
	c := &check{}
	for _, use := range []string{"closed", "looked up", "stat", "read"} {
		name := args[2] + use
		writer := mustOpen(args[0], name, unix.O_WRONLY|unix.O_CREAT) // it is never synced, so no size is pushed
		orPanic(unix.Ftruncate(writer, pageSize))
		fd := mustOpen(args[1], name, map[bool]int{true: unix.O_PATH}[use == "closed"])
		buf := make([]byte, 3*pageSize)
		for i, size := range []int{pageSize + 100, pageSize + 200, 100, 200, 2 * pageSize} {
			_, _ = unix.Pread(fd, buf, 0) // only to fill the cache
			mode := uint32(0o600 + i)
			orPanic(unix.Ftruncate(writer, int64(size-1)))
			_, err := unix.Pwrite(writer, []byte{1}, int64(size-1))
			orPanic(err)
			orPanic(unix.Fchmod(writer, mode))
			if use == "looked up" { // chmod and unlink ask for nothing else
				var cached unix.Statx_t
				time.Sleep(300 * time.Millisecond) // until the entry has expired
				orPanic(unix.Statx(unix.AT_FDCWD, args[1]+"/"+name, unix.AT_STATX_DONT_SYNC, unix.STATX_MODE, &cached))
				c.that(uint32(cached.Mode&0o777) == mode, "a lookup leaves the mode %o, want %o", cached.Mode, mode)
			}
			if use == "read" {
				n, err := unix.Pread(fd, buf, 0)
				c.that(n == size && buf[size-1] == 1, "read %d of %d bytes (%v)", n, size, err)
			}
			var shown unix.Stat_t
			var cached unix.Statx_t
			c.done(unix.Fstat(fd, &shown), "fstat")
			orPanic(unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_BASIC_STATS, &cached))
			got := []int{int(shown.Size), int(cached.Size), int(shown.Mode & 0o777), int(cached.Mode & 0o777)}
			want := []int{size, size, int(mode), int(mode)}
			c.that(slices.Equal(got, want), "%s: the shown and cached sizes and modes are %v, want %v", name, got, want)
		}
	}
	return c.err()
}

// The kernel splits a buffered write at the end of a page. fcntl makes one an append. G3
func TestCachedAppendsStayWhole(t *testing.T) { inBothNamespaces(t, "cached appends") }

func appendThroughTheCache(mounts []string) error {
	const records, size = 300, 700
	orPanic(os.WriteFile(mounts[0]+"/log", make([]byte, pageSize), 0o644))
	var files []*os.File
	for _, mount := range mounts {
		f := os.NewFile(uintptr(mustOpen(mount, "log", unix.O_RDWR)), mount)
		_, err := unix.FcntlInt(f.Fd(), unix.F_SETFL, unix.O_APPEND)
		orPanic(err)
		files = append(files, f)
	}
	var writers errgroup.Group
	for i, f := range files {
		writers.Go(func() (err error) {
			for n := 0; n < records && err == nil; n++ {
				_, err = f.Write(bytes.Repeat([]byte{byte(1 + i)}, size))
			}
			return err
		})
	}
	orPanic(writers.Wait())
	log, err := os.ReadFile(mounts[0] + "/log")
	if len(log) != pageSize+len(files)*records*size {
		return fmt.Errorf("the log has %d bytes (%v)", len(log), err)
	}
	for record := range slices.Chunk(log[pageSize:], size) {
		if record[0] == 0 || bytes.Count(record, record[:1]) != size {
			return fmt.Errorf("a torn record: %v", record)
		}
	}
	return nil
}

// chmod asks for no attributes, so its lookup must bring the new owner. G4
func TestChmodFollowsAChownOfAFileBeingWritten(t *testing.T) {
	cluster.NeedsRoot(t, "to give files away")
	inBothNamespaces(t, "chmod after chown")
}

func chmodAfterChown(mounts []string) error {
	_, err := unix.Write(mustOpen(mounts[0], "file", unix.O_WRONLY|unix.O_CREAT), []byte("text"))
	return cmp.Or(err, os.Chown(mounts[1]+"/file", 77, 77), os.Chmod(mounts[0]+"/file", 0o600))
}
