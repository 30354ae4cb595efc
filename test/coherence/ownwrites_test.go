package coherence

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/pagecache"
)

func init() {
	cluster.Register("own writes", ownWrites)
	cluster.Register("scans after writes", scansAfterWrites)
}

// A mount fetches nothing that it has written, stat shows each write, and other mounts' writes are
// still seen. G3
func TestOwnWritesAreNotFetchedAgain(t *testing.T) {
	t.Parallel()
	c, a, b, addresses := measured(t)
	defer pagecache.Keep(t)()
	c.Job("own writes", a.Path, b.Path, addresses[0]).Must()
}

func ownWrites(args []string) error {
	c, random := &check{}, rand.New(rand.NewPCG(1, 1))
	fetches := func() int {
		counts, err := countsOf("distrifs_mount_replica_reads_total", args[2])
		orPanic(err)
		return total(counts)
	}
	// The order fixes the offsets. Here no read meets the partial last page of the cached file; after
	// that, each append to it would drop all pages.
	for _, name := range []string{"cached", "bypassing"} {
		flags := map[string]int{"bypassing": unix.O_TRUNC}[name]
		if flags == 0 { // only a file of whole pages is written through the cache
			empty := mustOpen(args[0], name, unix.O_WRONLY|unix.O_CREAT)
			orPanic(unix.Ftruncate(empty, int64(pageSize)))
			orPanic(unix.Close(empty))
		}
		before, fd := fetches(), mustOpen(args[0], name, unix.O_RDWR|unix.O_CREAT|flags)
		var want []byte
		write := func(fd, off, n int) {
			want = append(want, make([]byte, max(0, off+n-len(want)))...)
			copy(want[off:], bytes.Repeat([]byte{byte(1 + random.IntN(255))}, n))
			_, err := unix.Pwrite(fd, want[off:off+n], int64(off))
			orPanic(err)
		}
		read := func(off int) {
			got := make([]byte, pageSize)
			n, err := unix.Pread(fd, got, int64(off))
			c.that(err == nil && bytes.Equal(got[:n], want[off:min(off+pageSize, len(want))]), "%s: wrong bytes at %d (%v)", name, off, err)
		}
		scan := func() {
			for off := 0; off < len(want); off += pageSize {
				read(off)
			}
		}
		write(fd, 0, 2*mebibyte)
		var last, now unix.Stat_t
		for step := range 40 {
			write(fd, []int{random.IntN(len(want)), len(want)}[step%2], 200)
			read(random.IntN(len(want)))
			orPanic(unix.Fstat(fd, &now))
			c.that(now.Mtim != last.Mtim && now.Size == int64(len(want)), "%s: stat misses write %d", name, step)
			if last = now; step%10 == 0 {
				orPanic(unix.Fsync(fd))
			}
		}
		if flags == 0 {
			c.done(checkResident(fd, 2*mebibyte), name)
		}
		scan()
		for _, access := range []int{unix.O_RDONLY, unix.O_RDWR} {
			orPanic(unix.Close(fd))
			fd = mustOpen(args[0], name, access)
			scan()
		}
		if n := fetches() - before; n > 0 {
			return fmt.Errorf("%s: %d reads from replicas", name, n)
		}
		write(fd, 0, 200)
		write(mustOpen(args[1], name, unix.O_WRONLY), mebibyte, 200)
		write(fd, 0, 200)
		scan()
	}
	return c.err()
}

// A scan after the mount's own write neither asks for each page nor loads the file again.
func TestScansAfterOwnWritesRunFromThePageCache(t *testing.T) {
	t.Parallel()
	c, a, b, addresses := measured(t)
	defer pagecache.Keep(t)()
	c.Job("scans after writes", a.Path, b.Path, addresses[0]).Must()
}

func scansAfterWrites(args []string) error {
	const size, rounds = 8 * mebibyte, 40
	c, want := &check{}, bytes.Repeat([]byte{1}, size)
	orPanic(os.WriteFile(args[0]+"/db", want, 0o644))
	fd, page := mustOpen(args[0], "db", unix.O_RDWR), make([]byte, pageSize)
	change := func(through, round int) {
		off := round * pageSize
		want[off]++
		_, err := unix.Pwrite(through, want[off:off+pageSize], int64(off))
		orPanic(err)
		for off := 0; off < size; off += pageSize {
			_, err := unix.Pread(fd, page, int64(off))
			c.that(err == nil && bytes.Equal(page, want[off:off+pageSize]), "round %d: wrong bytes at %d (%v)", round, off, err)
		}
	}
	requests := func() int {
		counts, err := countsOf("distrifs_mount_request_duration_seconds_count", args[2])
		orPanic(err)
		return counts["getattr"] + counts["read"]
	}
	change(fd, 0)
	var cheap int
	for round := range rounds {
		before := requests()
		change(fd, round)
		var here, there unix.Stat_t
		if orPanic(unix.Fstat(fd, &here)); requests()-before <= 16 {
			cheap++
		}
		if round == rounds-1 {
			orPanic(unix.Stat(args[1]+"/db", &there))
			c.that(here.Mtim == there.Mtim && there.Ctim == there.Mtim, "the times are %+v here and %+v there", here, there)
		}
	}
	// A reader does not wait long for the helper, so a round may cost more on a busy machine.
	c.that(cheap >= rounds/2, "only %d of %d scans took at most 16 requests", cheap, rounds)
	change(mustOpen(args[1], "db", unix.O_WRONLY), 0)
	return c.err()
}
