package coherence

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
)

func init() { cluster.Register("follow buffered appends", followBufferedAppends) }

// Before Linux 6.6 an O_RDWR descriptor appends through the page cache, where the other mount's records make it
// miss the end. No call may fail for that. G3
func TestBufferedAppendsBesideFollowers(t *testing.T) {
	cluster.NeedsLeases(t)
	t.Parallel()
	c := cluster.Start(t, oneReplica)
	c.Job("follow buffered appends", mountEmulating(c, "5.15").Path, mountEmulating(c, "5.15").Path).Must()
}

func followBufferedAppends(mounts []string) error {
	const records = 300    // of each writer
	runtime.GOMAXPROCS(64) // see runStress
	debug.SetGCPercent(-1)
	orPanic(os.WriteFile(mounts[0]+"/log", []byte{0xff}, 0o644))
	var writers, readers [2]int
	for i, mount := range mounts {
		writers[i], readers[i] = mustOpen(mount, "log", unix.O_RDWR|unix.O_APPEND), mustOpen(mount, "log", unix.O_RDONLY)
	}
	var group errgroup.Group
	var finished atomic.Int32
	var written [2]int
	var followed [2][]byte
	for i := range mounts {
		group.Go(func() error {
			defer finished.Add(1)
			for range records {
				record := bytes.Repeat([]byte{byte(1 + i)}, 1+rand.N(3000))
				if n, err := unix.Write(writers[i], record); n != len(record) {
					return fmt.Errorf("mount %d wrote %d of %d bytes: %w", i, n, len(record), err)
				}
				written[i] += len(record)
				time.Sleep(rand.N(time.Millisecond))
			}
			return nil
		})
		group.Go(func() error {
			for buf := make([]byte, 4*pageSize); ; {
				last := finished.Load() == 2
				n, err := unix.Read(readers[i], buf)
				if err != nil || n == 0 && last {
					return os.NewSyscallError("read", err)
				}
				followed[i] = append(followed[i], buf[:n]...)
			}
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	log, err := os.ReadFile(mounts[0] + "/log")
	for i := range mounts {
		if got := bytes.Count(log, []byte{byte(1 + i)}); got != written[i] || !bytes.Equal(followed[i], log) {
			return fmt.Errorf("the log has %d of mount %d's %d bytes, and its follower saw the log: %v (%v)", got, i, written[i], bytes.Equal(followed[i], log), err)
		}
	}
	return nil
}
