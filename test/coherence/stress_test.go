package coherence

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func init() { cluster.Register("stress", runStress) }

var stressWorkloads = map[string]func(*stress){
	"append":    func(s *stress) { followLog(s, false) },
	"truncate":  func(s *stress) { followLog(s, true) },
	"overwrite": func(s *stress) { overwritePages(s); overwriteMapped(s) },
	"store":     storeToSharedPage,
	"stat":      statGrowingFiles,
	"rename":    lookUpMovingNames,
}

// Concurrent readers, mappings and writers on three mounts check what they see, while some of them
// are starved and the master restarts. DISTRIFS_STRESS sets the rough time per workload. G3, G4
func TestCachesUnderStress(t *testing.T) {
	length, err := time.ParseDuration(cmp.Or(os.Getenv("DISTRIFS_STRESS"), "3s"))
	expect.NoError(t, err)
	restarts := int(length / (1500 * time.Millisecond)) // a count, so that a slow machine has as many
	c, a, b := two(t, shippedLease...)
	third := c.Mount()
	for name := range stressWorkloads {
		t.Run(name, func(t *testing.T) {
			job := c.Job("stress", name, a.Path, b.Path, third.Path)
			expect.PrintedOrEnded(t, job, cluster.JobLimit, "running")
			for i := 0; i < restarts && !job.Done(); i++ {
				time.Sleep(time.Second/2 + rand.N(time.Second/2))
				c.Master.Kill()
				c.Master.Launch()
				c.WaitAlive()
				time.Sleep(time.Second / 2)
			}
			if !job.Done() {
				job.Signal(syscall.SIGUSR1)
			}
			out, err := job.Wait(cluster.JobLimit)
			if t.Log(out); err != nil {
				t.Error(err)
			}
		})
	}
}

// stress is one run of a workload. Its methods panic on errors of the set-up.
type stress struct {
	dirs    []string // the same directory on each mount
	ctx     context.Context
	group   *errgroup.Group
	crowded unix.CPUSet // the one processor of starved threads
	started chan struct{}
}

func runStress(args []string) error {
	// Neither a starved thread nor a page fault may stop the others through the runtime.
	runtime.GOMAXPROCS(64)
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(256 << 20)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGUSR1)
	defer stop()
	s := &stress{started: make(chan struct{})}
	s.group, s.ctx = errgroup.WithContext(ctx)
	for _, mount := range args[1:] {
		s.dirs = append(s.dirs, filepath.Join(mount, args[0]))
	}
	var allowed unix.CPUSet
	orPanic(cmp.Or(os.Mkdir(s.dirs[0], 0o755), unix.SchedGetaffinity(0, &allowed)))
	for cpu := 0; s.crowded.Count() == 0; cpu++ {
		if allowed.IsSet(cpu) {
			s.crowded.Set(cpu)
		}
	}
	stressWorkloads[args[0]](s)
	s.loop("hog", hogNice, func() error {
		spin(rand.N(400 * time.Millisecond))
		time.Sleep(rand.N(100 * time.Millisecond))
		return nil
	})
	close(s.started)
	fmt.Println("running")
	return s.group.Wait()
}

// Nice values. The hog outranks the starved threads, but nothing else on the machine.
const (
	normalNice  = 0
	hogNice     = 1
	starvedNice = 19
)

// renice gives the goroutine a thread of its own, on the crowded processor unless nice is normal.
func (s *stress) renice(nice int) {
	runtime.LockOSThread()
	if nice != normalNice {
		orPanic(cmp.Or(unix.SchedSetaffinity(0, &s.crowded), unix.Setpriority(unix.PRIO_PROCESS, unix.Gettid(), nice)))
	}
}

func spin(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
	}
}

// loop repeats a step on a thread of its own, at least twice, until the run ends.
func (s *stress) loop(name string, nice int, step func() error) {
	s.group.Go(func() error {
		s.renice(nice)
		<-s.started
		n := 0
		for ; n < 2 || s.ctx.Err() == nil; n++ {
			if err := step(); err != nil {
				return fmt.Errorf("%s, nice %d, step %d: %w", name, nice, n, err)
			}
			if nice == normalNice {
				time.Sleep(rand.N(time.Millisecond))
			}
		}
		fmt.Printf("%s: %d steps; ", name, n)
		return nil
	})
}

func (s *stress) open(mount, flags int) int { return s.openNamed(mount, "file", flags) }

func (s *stress) openNamed(mount int, name string, flags int) int {
	fd, err := unix.Open(filepath.Join(s.dirs[mount], name), flags|unix.O_CREAT, 0o644)
	orPanic(err)
	return fd
}

func mapShared(fd, size, protection int) []byte {
	memory, err := unix.Mmap(fd, 0, size, protection, unix.MAP_SHARED)
	orPanic(err)
	return memory
}

func orPanic(err error) {
	if err != nil {
		panic(err)
	}
}
