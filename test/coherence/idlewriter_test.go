package coherence

import (
	"bytes"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/pagecache"
)

func init() { cluster.Register("read beside an appender", readBesideAnAppender) }

// While another mount's appender is idle, a file of whole pages is read from the page cache. Each
// append is seen at once. G3
func TestReadsBesideAnIdleAppenderSendNoRequest(t *testing.T) {
	t.Parallel()
	c, a, b, addresses := measured(t)
	defer pagecache.Keep(t)()
	c.Job("read beside an appender", a.Path, b.Path, addresses[1]).Must()
}

func readBesideAnAppender(args []string) error {
	c, want := &check{}, bytes.Repeat([]byte{1}, mebibyte)
	orPanic(os.WriteFile(args[0]+"/table", want, 0o644))
	writer, reader := mustOpen(args[0], "table", unix.O_WRONLY|unix.O_APPEND), mustOpen(args[1], "table", unix.O_RDONLY)
	scan := func() (reads int) {
		got := make([]byte, pageSize)
		for off := 0; off < len(want); off += pageSize {
			n, err := unix.Pread(reader, got, int64(off))
			c.that(err == nil && bytes.Equal(got[:n], want[off:off+pageSize]), "wrong bytes at %d of %d (%v)", off, len(want), err)
		}
		counts, err := countsOf("distrifs_mount_request_duration_seconds_count", args[2])
		orPanic(err)
		return counts["read"]
	}
	for round := range 5 {
		record := bytes.Repeat([]byte{byte(2 + round)}, pageSize)
		_, err := unix.Write(writer, record)
		orPanic(err)
		want = append(want, record...)
		scan()
		before := scan()
		reads := scan() - before
		c.that(reads == 0, "round %d: a repeated scan took %d READs", round, reads)
	}
	return c.err()
}
