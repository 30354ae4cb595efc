package coherence

import (
	"bytes"
	"fmt"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
)

func init() { cluster.Register("truncate during a write", truncateDuringWrite) }

// As on ext4, a truncation that follows the first bytes of a write follows all of them. G3
func TestTruncationDoesNotTearALargeWrite(t *testing.T) {
	cluster.NeedsLeases(t)
	t.Parallel()
	c := cluster.Start(t, oneReplica)
	here, there := c.Mount("-o", "write-limit=8MiB/s"), c.Mount() // which leaves time between the parts
	for _, how := range []string{"write", "pwrite", "cached"} {
		t.Run(how, func(t *testing.T) {
			if out, err := c.Job("truncate during a write", here.Path, there.Path, how).Wait(cluster.JobLimit); err != nil {
				t.Errorf("%v: %s", err, out)
			}
		})
	}
}

func truncateDuringWrite(args []string) error {
	const cutTo = 100
	here, there, how := args[0], args[1], args[2]
	old, data := bytes.Repeat([]byte{1}, pageSize), bytes.Repeat([]byte{2}, 4<<20)
	orPanic(os.WriteFile(here+"/"+how, old, 0o644))
	access := unix.O_WRONLY
	if how == "cached" {
		access = unix.O_RDWR
	}
	writer, other := mustOpen(here, how, access), mustOpen(there, how, unix.O_RDWR)
	write := func(p []byte, off int) (err error) {
		n := 0
		if how == "write" {
			n, err = unix.Write(writer, p)
		} else {
			n, err = unix.Pwrite(writer, p, int64(off))
		}
		if n != len(p) {
			return fmt.Errorf("wrote %d bytes at %d: %v", n, off, err)
		}
		return nil
	}
	written := make(chan error)
	go func() { written <- write(data, 0) }()
	for first := []byte{0}; first[0] != data[0]; time.Sleep(time.Millisecond) {
		_, err := unix.Pread(other, first, 0)
		orPanic(err)
	}
	orPanic(unix.Ftruncate(other, cutTo))
	orPanic(<-written)

	expect := func(want []byte) error {
		for _, mount := range []string{here, there} {
			if got, err := os.ReadFile(mount + "/" + how); !bytes.Equal(got, want) {
				return fmt.Errorf("%s reads %d bytes with %d zeros, want %d (%v)", mount, len(got), bytes.Count(got, []byte{0}), len(want), err)
			}
		}
		return nil
	}
	if err := expect(data[:cutTo]); err != nil {
		return err
	}

	// A new call leaves a hole, also where the last one has ended.
	orPanic(write(old, len(data)))
	clear(data[cutTo:])
	return expect(append(data, old...))
}
