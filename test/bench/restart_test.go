package bench

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

var cachedFiles = flag.Int("restart.files", 100_000, "files that the kernel has cached when the mount restarts")

// BenchmarkMountRestart reports the longest wait of a program that asks the master something every
// millisecond, while the mount restarts or its worker is killed, and fio writes at full speed.
func BenchmarkMountRestart(b *testing.B) {
	const rounds = 11
	c := cluster.Start(b, cluster.Options{Memory: true, Plain: true})
	m := c.Mount()
	c.Shell(m.Path, fmt.Sprintf("mkdir files; cd files; seq %d | xargs touch", *cachedFiles))
	for _, crash := range []bool{false, true} {
		b.Run(map[bool]string{false: "restart", true: "crash"}[crash], func(b *testing.B) {
			var waits []time.Duration
			for range rounds {
				c.Shell(m.Path, "find files -size 1")
				writer := c.Command("/", "fio", "--name=w", "--filename="+filepath.Join(m.Path, "large"), "--rw=write", "--bs=1m", "--size=512m", "--time_based", "--runtime=1h", "--thread")
				time.Sleep(time.Second)
				waits = append(waits, longestWait(b, m.Path, func() {
					if crash {
						m.Crash()
					} else if _, err := fusefs.Restart(m.Path); err != nil {
						b.Fatal(err)
					}
				}))
				writer.Kill()
			}
			slices.Sort(waits)
			b.ReportMetric(float64(waits[rounds/2].Milliseconds()), "median-ms")
			b.ReportMetric(float64(waits[rounds-1].Milliseconds()), "longest-ms")
		})
	}
}

func longestWait(b *testing.B, dir string, disturb func()) (longest time.Duration) {
	var over atomic.Bool
	failed := make(chan error)
	go func() {
		var err error
		for last := false; !last && err == nil; time.Sleep(time.Millisecond) {
			last = over.Load()
			began := time.Now()
			err = os.NewSyscallError("statfs", unix.Statfs(dir, new(unix.Statfs_t)))
			longest = max(longest, time.Since(began))
		}
		failed <- err
	}()
	disturb()
	over.Store(true)
	expect.NoError(b, <-failed)
	return longest
}
