package linearizable

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	mounts     = 3 // the last one has its own PID namespace
	maxThreads = 4 * mounts
)

// runWorkload is the job. It asks for failovers at even intervals, and adds rounds until the test
// has deposed the leader, so that every failover meets calls in progress.
func runWorkload(args []string) error {
	var p plan
	if err := json.Unmarshal([]byte(args[0]), &p); err != nil {
		return err
	}
	// A page fault holds its thread's P, and would hold up a garbage collection for all threads.
	runtime.GOMAXPROCS(2 * maxThreads)
	debug.SetGCPercent(-1)
	w := workloads[slices.IndexFunc(workloads, func(w workload) bool { return w.name == p.Workload })]
	number := 0
	for phase := range p.Failovers + 1 {
		for left := max(1, p.Rounds/(p.Failovers+1)); left > 0; number++ {
			if err := runRound(p, w, number); err != nil {
				return fmt.Errorf("round %d: %w", number, err)
			}
			runtime.GC()
			if phase == 0 {
				left--
			} else if _, err := os.Stat(p.sign(phase - 1)); err == nil {
				left--
			}
		}
		if phase < p.Failovers {
			fmt.Print(failoverDue(phase))
		}
	}
	return largeSeekEnd.report()
}

// round is one short run of a workload, in a directory of its own.
type round struct {
	number  int
	rand    *rand.Rand // for the setup
	local   bool       // all mounts are the same local directory
	dirs    [mounts]string
	home    int // the mount that creates the files
	threads []*thread
	began   time.Time
	failure atomic.Pointer[error] // the first one
}

// thread is a caller on one mount.
type thread struct {
	*round
	id, mount int
	rand      *rand.Rand
}

func runRound(p plan, w workload, number int) error {
	source := func(stream int) *rand.Rand {
		return rand.New(rand.NewPCG(p.Seed, uint64(number)<<8|uint64(stream)))
	}
	r := &round{number: number, rand: source(maxThreads), began: time.Now()}
	r.local, r.home = p.Mounts[0] == p.Mounts[1], r.rand.IntN(mounts)
	for m, path := range p.Mounts {
		r.dirs[m] = filepath.Join(path, fmt.Sprint("round-", number))
	}
	for id := range mounts * p.Threads {
		r.threads = append(r.threads, &thread{round: r, id: id, mount: id % mounts, rand: source(id)})
	}
	if err := os.Mkdir(r.dirs[r.home], 0o755); err != nil {
		return err
	}
	return w.run(r)
}

func (r *round) path(mount int, name string) string { return filepath.Join(r.dirs[mount], name) }

func (r *round) now() int64 { return int64(time.Since(r.began)) }

// kernel numbers the kernel caches: mounts with the same number share pages and fcntl locks.
func (r *round) kernel(mount int) int {
	if r.local {
		return 0
	}
	return mount
}

// parallel runs work on all threads and returns the first error.
func (r *round) parallel(work func(*thread) error) error {
	var group sync.WaitGroup
	start := make(chan struct{})
	for _, t := range r.threads {
		group.Go(func() {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			<-start
			if err := work(t); err != nil {
				err = fmt.Errorf("%v: %w", t, err)
				r.failure.CompareAndSwap(nil, &err)
			}
		})
	}
	close(start)
	group.Wait()
	if err := r.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// repeat runs step n times, or until any thread has failed. Random pauses vary which calls overlap
// and let mounts keep a lease for several calls.
func (t *thread) repeat(n int, step func() error) error {
	for i := 0; i < n && t.failure.Load() == nil; i++ {
		if t.rand.IntN(4) == 0 {
			pause := time.Duration(t.rand.IntN(2000)) * time.Microsecond
			if !t.local { // local calls are so short that they would never overlap
				time.Sleep(pause)
			}
		}
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

func (t *thread) String() string { return fmt.Sprintf("mount %d thread %d", t.mount, t.id) }

func pick[T any](r *rand.Rand, choices []T) T { return choices[r.IntN(len(choices))] }
