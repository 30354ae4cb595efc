package coherence

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/kernels"
)

func init() {
	cluster.Register("append positions", appendPositions)
	cluster.Register("tail of two writers", tailOfTwoWriters)
	cluster.Register("claim jobs", claimJobs)
	cluster.Register("claim during restarts", claimDuringRestarts)
	cluster.Register("claim during crashes", claimDuringCrashes)
	cluster.Register("old names", useOldNames)
	cluster.Register("read twice", readTwice)
}

// mounter mounts a cluster with further arguments.
type mounter func(*cluster.Cluster, ...string) *cluster.Mount

// eachMounter runs a test with ordinary mounts, and with mounts that cannot identify their callers.
func eachMounter(t *testing.T, test func(*cluster.Cluster, mounter)) {
	withMounters(t, (*cluster.Cluster).MountInPIDNamespace, test)
}

// eachMapper is eachMounter for a test with shared mappings.
func eachMapper(t *testing.T, test func(*cluster.Cluster, mounter)) {
	withMounters(t, hiddenMapper(t), test)
}

// hiddenMapper mounts in a PID namespace if hidden callers can map files.
func hiddenMapper(t *testing.T) mounter {
	if kernels.FUSEDirectMmap.Missing(t, "the PID namespace") {
		return (*cluster.Cluster).Mount
	}
	return (*cluster.Cluster).MountInPIDNamespace
}

func withMounters(t *testing.T, hidden mounter, test func(*cluster.Cluster, mounter)) {
	cluster.NeedsLeases(t)
	for name, mount := range map[string]mounter{"ordinary": (*cluster.Cluster).Mount, "pid namespace": hidden} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(cluster.Start(t, oneReplica), mount)
		})
	}
}

// inBothNamespaces runs a job on two mounts of each kind. Its arguments are the mountpoints.
func inBothNamespaces(t *testing.T, job string) {
	eachMounter(t, func(c *cluster.Cluster, mount mounter) { c.Job(job, mount(c).Path, mount(c).Path).Must() })
}

// mappingInBothNamespaces is inBothNamespaces for a job with shared mappings.
func mappingInBothNamespaces(t *testing.T, job string) {
	eachMapper(t, func(c *cluster.Cluster, mount mounter) { c.Job(job, mount(c).Path, mount(c).Path).Must() })
}

// oneReplica is the cheapest cluster, for tests of the kernel's caches.
var oneReplica = cluster.Options{Chunkservers: 1, ChunkSize: 1 << 20, Memory: true, Plain: true}

func mustOpen(dir, name string, flags int) int {
	fd, err := unix.Open(filepath.Join(dir, name), flags, 0o644)
	orPanic(os.NewSyscallError("open "+name, err))
	return fd
}

// Two mounts append in turn under a lock. The file position is the end of the record each time.
func TestPositionAfterALockedAppend(t *testing.T) { inBothNamespaces(t, "append positions") } // G3

func appendPositions(mounts []string) error {
	for name, flags := range map[string]int{"write-only": unix.O_WRONLY, "read-write": unix.O_RDWR} {
		flags |= unix.O_CREAT | unix.O_APPEND
		fds := []int{mustOpen(mounts[0], name, flags), mustOpen(mounts[1], name, flags)}
		var want int64
		for i := range 20 {
			fd := fds[i%2]
			orPanic(unix.Flock(fd, unix.LOCK_EX))
			n, err := unix.Write(fd, fmt.Appendf(nil, "record %02d\n", i))
			orPanic(err)
			want += int64(n)
			if got, err := unix.Seek(fd, 0, io.SeekCurrent); err != nil || got != want {
				return fmt.Errorf("%s: position %d after record %d, want %d (error: %v)", name, got, i, want, err)
			}
			orPanic(unix.Flock(fd, unix.LOCK_UN))
		}
	}
	return nil
}

// Two mounts take turns extending a file without zeros, while readers on both follow its end.
func TestTailOfTwoWritersHasNoZeros(t *testing.T) { // G3
	testsize.Timers(t)
	inBothNamespaces(t, "tail of two writers")
}

func tailOfTwoWriters(mounts []string) error {
	const records, recordSize, readersPerMount = 450, 60, 3
	var (
		group   errgroup.Group
		stop    atomic.Bool
		writers []int
	)
	for _, mount := range mounts {
		// The first mount opens all its descriptors before the file is shared.
		writers = append(writers, mustOpen(mount, "log", unix.O_WRONLY|unix.O_CREAT))
		for range readersPerMount {
			fd := mustOpen(mount, "log", unix.O_RDONLY)
			group.Go(func() (err error) {
				defer stop.Store(true)
				for ; err == nil && !stop.Load(); time.Sleep(200 * time.Microsecond) {
					err = checkTail(fd)
				}
				return os.NewSyscallError(filepath.Base(mount), err)
			})
		}
	}
	record := bytes.Repeat([]byte("x"), recordSize)
	for n := 0; n < records && !stop.Load(); n++ {
		_, err := unix.Pwrite(writers[n/3%2], record, int64(n*recordSize))
		orPanic(err)
		time.Sleep(time.Millisecond) // lets the readers cache the last page
	}
	stop.Store(true)
	return group.Wait()
}

func checkTail(fd int) error {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return fmt.Errorf("fstat: %w", err)
	}
	tail, offset := make([]byte, pageSize), max(0, st.Size-500)
	n, err := unix.Pread(fd, tail, offset)
	if err != nil {
		return fmt.Errorf("read: %w", err)
	}
	if zeros := bytes.Count(tail[:n], []byte{0}); zeros > 0 || offset+int64(n) < st.Size {
		return fmt.Errorf("after a size of %d, a read at %d returns %d bytes with %d zeros", st.Size, offset, n, zeros)
	}
	return nil
}

// Two mounts claim each job of a spool at the same time. Exactly one of them succeeds.
func TestEachJobIsClaimedOnce(t *testing.T) { inBothNamespaces(t, "claim jobs") } // G4

func claimJobs(mounts []string) error {
	c := &check{}
	for _, way := range []struct {
		name  string
		jobs  int
		claim func(from, to string) error
		loser error
	}{
		{"rename", 200, unix.Rename, unix.ENOENT},
		{"link", 30, unix.Link, unix.EEXIST},
		{"unlink", 30, func(from, _ string) error { return unix.Unlink(from) }, unix.ENOENT},
		{"mkdir", 30, func(_, to string) error { return unix.Mkdir(to, 0o755) }, unix.EEXIST},
	} {
		path := func(mount int, dir string, job int) string {
			return filepath.Join(mounts[mount], way.name, dir, fmt.Sprint(job))
		}
		orPanic(os.MkdirAll(filepath.Dir(path(0, "new", 0)), 0o755))
		orPanic(os.MkdirAll(filepath.Dir(path(0, "cur", 0)), 0o755))
		for job := range way.jobs {
			orPanic(os.WriteFile(path(0, "new", job), nil, 0o644))
		}
		var wrong []string
		for job := range way.jobs {
			results := make(chan error)
			for mount := range mounts {
				go func() {
					if mount == job%2 { // sweeps one call across the steps of the other
						spin(time.Duration(job%25) * 40 * time.Microsecond)
					}
					results <- way.claim(path(mount, "new", job), path(mount, "cur", job))
				}()
			}
			one, other := <-results, <-results
			if (one != nil || other != way.loser) && (other != nil || one != way.loser) {
				wrong = append(wrong, fmt.Sprintf("job %d: %v and %v", job, one, other))
			}
		}
		c.that(wrong == nil, "%s: %d of %d jobs had no single winner: %q", way.name, len(wrong), way.jobs, wrong[:min(3, len(wrong))])
	}
	return c.err()
}

// A restart can fall between the two lookups of a rename, and the other mount then makes that rename.
func TestAJobIsClaimedOnceDuringARestart(t *testing.T) { // G4
	cluster.NeedsLeases(t)
	options := oneReplica
	options.Background = -1 // the job makes its own restarts
	c := cluster.Start(t, options)
	c.Job("claim during restarts", c.Mount().Path, c.Mount().Path).Must()
}

func claimDuringRestarts(mounts []string) error {
	const restarts, paused = 15, 10 * time.Millisecond
	path := func(mount, step int) string {
		return filepath.Join(mounts[mount], fmt.Sprint(step%2), fmt.Sprint(step))
	}
	move := func(mount, step int) error { return unix.Rename(path(mount, step), path(mount, step+1)) }
	orPanic(errors.Join(os.Mkdir(filepath.Dir(path(0, 0)), 0o755), os.Mkdir(filepath.Dir(path(0, 1)), 0o755), os.WriteFile(path(0, 0), nil, 0o644)))
	restarted := make(chan error, 1)
	go func() {
		var err error
		for i := 0; i < restarts && err == nil; i++ {
			_, err = fusefs.Restart(mounts[0])
		}
		restarted <- err
	}()
	c := &check{}
	for step := 0; len(restarted) == 0; step++ {
		if step%5 == 0 { // keeps the directories shared, so that no recall waits for the restart
			orPanic(move(1, step))
			continue
		}
		result := make(chan error, 1)
		go func() { result <- move(0, step) }()
		select {
		case err := <-result:
			orPanic(err)
		case <-time.After(paused):
			one, other := move(1, step), <-result
			c.that(one == nil && other == unix.ENOENT || one == unix.ENOENT && other == nil, "step %d had no single winner: %v and %v", step, one, other)
		}
	}
	return errors.Join(<-restarted, c.err())
}

// The worker dies after the kernel has found a rename's source, and before it has looked up the target.
func TestAJobIsClaimedOnceDuringACrash(t *testing.T) { // G4
	options := oneReplica
	options.Background = -1 // a restart would outdate the worker's PID
	c := cluster.Start(t, options)
	c.Job("claim during crashes", c.Mount().Path, c.Mount().Path).Must()
}

func workerOf(mount string) (pid int) {
	process := make([]byte, unix.PathMax)
	_, err := unix.Getxattr(mount, "system.distrifs.process", process)
	orPanic(err)
	_, err = fmt.Sscan(string(process), &pid)
	orPanic(err)
	return pid
}

func claimDuringCrashes(mounts []string) error {
	const crashes, underWay = 6, 20 * time.Millisecond
	c := &check{}
	for round := range crashes {
		path := func(mount int, name string) string { return filepath.Join(mounts[mount], fmt.Sprint(round), name) }
		orPanic(errors.Join(os.Mkdir(path(1, ""), 0o755), os.WriteFile(path(1, "job"), nil, 0o644)))
		worker := workerOf(mounts[0])
		for range 3 { // caches the path
			orPanic(unix.Stat(path(0, "job"), new(unix.Stat_t)))
		}
		orPanic(unix.Kill(worker, unix.SIGSTOP))
		for stat := []byte{}; !bytes.Contains(stat, []byte(") T ")); time.Sleep(time.Millisecond) {
			var err error
			stat, err = os.ReadFile(fmt.Sprintf("/proc/%d/stat", worker))
			orPanic(err)
		}
		results := make(chan error, len(mounts))
		for mount := range mounts {
			go func() { results <- unix.Rename(path(mount, "job"), path(mount, "claimed")) }()
			time.Sleep(underWay)
		}
		orPanic(unix.Kill(worker, unix.SIGKILL))
		one, other := <-results, <-results
		c.that(one == nil && other == unix.ENOENT || one == unix.ENOENT && other == nil, "round %d had no single winner: %v and %v", round, one, other)
	}
	return c.err()
}

// A mount that has cached the old names can use the new ones at once, without ESTALE.
func TestNewNamesWorkAtOnce(t *testing.T) { inBothNamespaces(t, "old names") } // G4

func useOldNames(mounts []string) error {
	c := &check{}
	// Rounds repeat in one directory, so that they meet it both quiet and contended.
	for round := range 4 {
		for _, directories := range []bool{false, true} {
			path := func(mount int, name string) string {
				return filepath.Join(mounts[mount], fmt.Sprintf("%d-%v-%s", round, directories, name))
			}
			create := func(name string) { orPanic(os.WriteFile(path(0, name), []byte(name), 0o644)) }
			reads := func(name, want string) {
				got, err := os.ReadFile(path(1, name))
				c.that(err == nil && string(got) == want, "round %d: %s has %q, want %q (error: %v)", round, name, got, want, err)
			}
			move := func(mount int, from, to string) {
				c.done(unix.Rename(path(mount, from), path(mount, to)), "rename "+path(mount, from)+" to "+to)
			}

			orPanic(os.Mkdir(path(0, "dir"), 0o755))
			create("dir/f")
			reads("dir/f", "dir/f")
			move(0, "dir", "e")
			move(0, "e/f", "e/g")
			reads("e/g", "dir/f")

			for _, name := range []string{"a", "c"} {
				if directories {
					orPanic(os.Mkdir(path(0, name), 0o755))
				} else {
					create(name)
				}
			}
			var moved, replaced, now unix.Stat_t
			orPanic(errors.Join(unix.Stat(path(1, "a"), &moved), unix.Stat(path(1, "c"), &replaced)))
			move(0, "a", "b")
			move(0, "c", "d")
			move(1, "b", "d")
			for mount := range mounts {
				c.done(unix.Stat(path(mount, "d"), &now), "stat d")
				c.that(now.Ino == moved.Ino, "round %d: d is inode %d, want %d", round, now.Ino, moved.Ino)
				c.sees(path(mount, "b"), false, "after its rename")
			}
		}
	}
	return c.err()
}

// With strictatime, a read of cached pages also advances the access time.
func TestStrictAtimeSeesASecondRead(t *testing.T) {
	eachMounter(t, func(c *cluster.Cluster, mount mounter) {
		c.Job("read twice", mount(c, "-o", "strictatime").Path+"/file").Must()
	})
}

func readTwice(args []string) error {
	path := args[0]
	readAndStat := func() int64 {
		_, err := os.ReadFile(path)
		orPanic(err)
		return accessTime(path)
	}
	orPanic(os.WriteFile(path, []byte("contents"), 0o644))
	readAndStat()
	time.Sleep(1500 * time.Millisecond) // the two reads must differ in whole seconds
	want := time.Now().Add(-100 * time.Millisecond).Unix()
	got := readAndStat()
	for deadline := time.Now().Add(10 * time.Second); got < want; got = accessTime(path) {
		if time.Now().After(deadline) {
			return fmt.Errorf("the access time stays %d s before the second read", want-got)
		}
		time.Sleep(20 * time.Millisecond)
	}
	return nil
}

func accessTime(path string) (seconds int64) {
	var st unix.Stat_t
	orPanic(unix.Stat(path, &st))
	seconds, _ = st.Atim.Unix()
	return seconds
}
