package coherence

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/pagecache"
)

func init() {
	cluster.Register("pages of one mount", pagesOfOneMount)
	cluster.Register("pages of readers", pagesOfReaders)
}

// A file that only one mount uses stays in the page cache, however it is opened. A mount that cannot
// identify its callers may bypass the cache, so these tests use ordinary mounts.
func TestUnsharedFileKeepsItsPages(t *testing.T) {
	t.Parallel()
	cluster.NeedsLeases(t)
	c := cluster.Start(t, undisturbed(oneReplica))
	defer pagecache.Keep(t)()
	c.Job("pages of one mount", c.Mount().Path).Must()
}

func pagesOfOneMount(mounts []string) error {
	const size = 200 * mebibyte
	block, fd := bytes.Repeat([]byte("x"), mebibyte), mustOpen(mounts[0], "file", unix.O_WRONLY|unix.O_CREAT)
	for range size / mebibyte {
		_, err := unix.Write(fd, block)
		orPanic(err)
	}
	orPanic(unix.Close(fd))
	c := &check{}
	for name, flags := range map[string]int{"O_RDONLY": unix.O_RDONLY, "O_RDWR": unix.O_RDWR} {
		fd := mustOpen(mounts[0], "file", flags)
		readIntoCache(fd, size)
		c.done(checkResident(fd, size), name)
		if flags == unix.O_RDWR { // the first such descriptor starts with no pages: see CACHING.md
			defer unix.Close(fd)
		} else {
			orPanic(unix.Close(fd))
		}
		fd = mustOpen(mounts[0], "file", flags)
		c.done(checkResident(fd, size), name+", opened again")
		orPanic(unix.Close(fd))
	}
	return c.err()
}

// A file that all mounts only read stays in the page cache of each.
func TestReadSharedFileKeepsItsPages(t *testing.T) {
	t.Parallel()
	cluster.NeedsLeases(t)
	c := cluster.Start(t, undisturbed(oneReplica))
	writer := c.Mount()
	c.Shell(writer.Path, fmt.Sprintf(`head -c %d /dev/zero | tr '\0' x >file`, readSharedSize))
	writer.Stop()
	defer pagecache.Keep(t)()
	c.Job("pages of readers", c.Mount().Path, c.Mount().Path).Must()
}

const readSharedSize = 16 * mebibyte

func pagesOfReaders(mounts []string) error {
	for _, mount := range mounts {
		readIntoCache(mustOpen(mount, "file", unix.O_RDONLY), readSharedSize)
	}
	c := &check{}
	for _, mount := range mounts {
		c.done(checkResident(mustOpen(mount, "file", unix.O_RDONLY), readSharedSize), filepath.Base(mount))
	}
	return c.err()
}

// readIntoCache empties the file's page cache and then reads all of it.
func readIntoCache(fd, size int) {
	orPanic(unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED))
	for block := make([]byte, mebibyte); size > 0; {
		n, err := unix.Read(fd, block)
		orPanic(err)
		if n == 0 {
			panic(fmt.Sprintf("the file ends %d bytes early", size))
		}
		size -= n
	}
}

// checkResident fails if the file's pages were invalidated or never cached. A host may reclaim pages of
// any filesystem at any time. Unlike invalidation, that leaves a record, which cachestat(2) counts.
func checkResident(fd, size int) error {
	var stat unix.Cachestat_t
	if unix.Cachestat(uint(fd), &unix.CachestatRange{Len: uint64(size)}, &stat, 0) == nil { // since Linux 6.5
		return checkPageCount(int(stat.Cache+stat.Evicted), size/os.Getpagesize())
	}
	memory := mapShared(fd, size, unix.PROT_READ)
	defer unix.Munmap(memory)
	return checkMappingResident(memory)
}

func checkMappingResident(memory []byte) error {
	size := len(memory)
	pages := make([]byte, size/os.Getpagesize())
	_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&memory[0])), uintptr(size), uintptr(unsafe.Pointer(&pages[0])))
	if errno != 0 {
		return fmt.Errorf("mincore: %w", errno)
	}
	resident := 0
	for _, page := range pages {
		resident += int(page & 1)
	}
	return checkPageCount(resident, len(pages))
}

func checkPageCount(kept, all int) error {
	if kept < all*9/10 {
		return fmt.Errorf("only %d of %d pages are cached", kept, all)
	}
	return nil
}

// undisturbed turns the background activity off, because a mount's restart empties the page cache.
func undisturbed(o cluster.Options) cluster.Options {
	o.Background = -1
	return o
}
