package coherence

import (
	"bytes"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
)

func init() {
	cluster.Register("mapped readers", mappedReaders)
	cluster.Register("growing mapping", growingMapping)
}

// Two mounts both cache a large writable mapping that they only read. Later stores to one page are
// merged. G3
func TestReadersOfAWritableMappingShare(t *testing.T) {
	t.Parallel()
	cluster.NeedsLeases(t)
	c := cluster.Start(t, undisturbed(oneReplica))
	c.Job("mapped readers", c.Mount().Path, c.Mount().Path).Must()
}

func mappedReaders(mounts []string) error {
	const size = 48 * mebibyte
	var memory [2][]byte
	for k, mount := range mounts {
		fd := mustOpen(mount, "array", unix.O_RDWR|unix.O_CREAT)
		orPanic(unix.Ftruncate(fd, size))
		memory[k] = mapShared(fd, size, unix.PROT_READ|unix.PROT_WRITE)
	}
	c := &check{}
	for turn := range 6 { // each takes the exclusive lease once
		c.that(bytes.IndexByte(memory[turn%2], 1) < 0, "the file is not empty")
	}
	for k, m := range memory {
		c.done(checkMappingResident(m), mounts[k])
	}
	memory[0][size-2], memory[1][size-1] = 'a', 'b'
	for _, m := range memory {
		c.done(unix.Msync(m, unix.MS_SYNC), "msync")
	}
	got := readRange(mounts[0], "array", size-2, 2)
	c.that(string(got) == "ab", "the file ends in %q", got)
	return c.err()
}

// A mapping can follow its header to pages that another mount has added, as LMDB's readers do.
func TestMappingFollowsAGrowingFile(t *testing.T) {
	t.Parallel()
	cluster.NeedsLeases(t)
	c := cluster.Start(t, undisturbed(oneReplica))
	c.Job("growing mapping", c.Mount().Path, c.Mount().Path).Must()
}

func growingMapping(mounts []string) error {
	const pages = 20
	c, writer := &check{}, mustOpen(mounts[0], "db", unix.O_RDWR|unix.O_CREAT)
	orPanic(unix.Ftruncate(writer, pageSize))
	memory := mapShared(mustOpen(mounts[1], "db", unix.O_RDONLY), pages*pageSize, unix.PROT_READ)
	for last := 1; last < pages; last++ {
		for _, at := range []int{last, 0} {
			_, err := unix.Pwrite(writer, bytes.Repeat([]byte{byte(last)}, pageSize), int64(at*pageSize))
			orPanic(err)
		}
		got := memory[int(memory[0])*pageSize]
		c.that(got == byte(last), "page %d has %d", last, got)
	}
	return c.err()
}
