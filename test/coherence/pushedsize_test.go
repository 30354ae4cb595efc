package coherence

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func init() {
	cluster.Register("copy what has grown", copyWhatHasGrown)
	cluster.Register("grow at once", growAtOnce)
	cluster.Register("ship a log", shipLog)
	cluster.Register("kill the worker", killWorker)
	cluster.Register("restart the worker", func(mounts []string) error {
		_, err := fusefs.Restart(mounts[0])
		return err
	})
}

// copiers move up to a page from an offset of a file, and use only the size that the kernel has.
var copiers = map[string]func(from int, off int64, dir string) (int, error){
	"copy_file_range": func(from int, off int64, dir string) (int, error) {
		to := mustOpen(dir, fmt.Sprint("copy", from), unix.O_CREAT|unix.O_WRONLY)
		defer unix.Close(to)
		return unix.CopyFileRange(from, &off, to, nil, pageSize, 0)
	},
	"sendfile": func(from int, off int64, _ string) (int, error) {
		to := mustOpen("/dev", "null", unix.O_WRONLY)
		defer unix.Close(to)
		return unix.Sendfile(to, from, &off, pageSize)
	},
	"splice": func(from int, off int64, _ string) (int, error) {
		var pipe [2]int
		orPanic(unix.Pipe(pipe[:]))
		defer unix.Close(pipe[0])
		defer unix.Close(pipe[1])
		n, err := unix.Splice(from, &off, pipe[1], nil, pageSize, 0)
		return int(n), err
	},
}

// A reader that has kept a file open copies all that another mount has added in any lasting way. G3
func TestCopiesSeeWhatAnotherMountHasSynced(t *testing.T) { inBothNamespaces(t, "copy what has grown") }

func copyWhatHasGrown(mounts []string) error {
	const step = 100
	write := func(fd int, off int64, flags int) { retrying(byPwritev2, fd, make([]byte, step), off, flags) }
	lock := func(fd int, kind int16) error {
		return unix.FcntlFlock(uintptr(fd), unix.F_SETLKW, &unix.Flock_t{Type: kind})
	}
	// A signal ends a wait for a lock, but must not let a release skip its work.
	release := func(kind int16) func(int, string, int64) error {
		return func(fd int, _ string, off int64) error {
			orPanic(lock(fd, unix.F_WRLCK))
			write(fd, off, 0)
			defer signalOwnThread()()
			return lock(fd, kind)
		}
	}
	ways := map[string]func(fd int, name string, off int64) error{
		"fsync":     func(fd int, _ string, off int64) error { write(fd, off, 0); return unix.Fsync(fd) },
		"fdatasync": func(fd int, _ string, off int64) error { write(fd, off, 0); return unix.Fdatasync(fd) },
		"RWF_DSYNC": func(fd int, _ string, off int64) error { write(fd, off, unix.RWF_DSYNC); return nil },
		"ftruncate": func(fd int, _ string, off int64) error { return unix.Ftruncate(fd, off+step) },
		"truncate":  func(_ int, name string, off int64) error { return os.Truncate(mounts[0]+"/"+name, off+step) },
		"fallocate": func(fd int, _ string, off int64) error { return unix.Fallocate(fd, 0, off, step) },
		"close": func(_ int, name string, off int64) error {
			fd := mustOpen(mounts[0], name, unix.O_WRONLY)
			write(fd, off, 0)
			return unix.Close(fd)
		},
		"unlock":    release(unix.F_UNLCK),
		"downgrade": release(unix.F_RDLCK),
	}
	c := &check{}
	for way, grow := range ways {
		for how, copier := range copiers {
			name := way + "-" + how
			orPanic(os.WriteFile(mounts[1]+"/"+name, nil, 0o644))
			reader := mustOpen(mounts[1], name, unix.O_RDONLY) // under a lease, and with the page cache
			writer := mustOpen(mounts[0], name, unix.O_RDWR)
			for off := int64(0); off < 4*step; off += step {
				orPanic(grow(writer, name, off))
				n, err := copier(reader, off, mounts[1])
				c.that(n == step, "%s: %d bytes at %d (%v)", name, n, off, err)
			}
			orPanic(errors.Join(unix.Close(reader), unix.Close(writer)))
		}
	}
	return c.err()
}

// signalOwnThread interrupts the caller's next system call several times. Go's handler has SA_RESTART.
func signalOwnThread() (stop func()) {
	runtime.LockOSThread()
	thread := unix.Gettid()
	var sender sync.WaitGroup
	sender.Go(func() {
		for range 10 {
			orPanic(unix.Tgkill(os.Getpid(), thread, unix.SIGURG))
			time.Sleep(100 * time.Microsecond)
		}
	})
	return func() {
		sender.Wait()
		runtime.UnlockOSThread()
	}
}

// Mounts that extend one file at the same time wait for each other's kernels, and none waits in a circle.
func TestMountsGrowOneFileAtOnce(t *testing.T) { mappingInBothNamespaces(t, "grow at once") }

func growAtOnce(mounts []string) error {
	orPanic(os.WriteFile(mounts[0]+"/file", make([]byte, pageSize), 0o644))
	var all sync.WaitGroup
	for i, mount := range mounts {
		reader, fd := mustOpen(mount, "file", unix.O_RDONLY), mustOpen(mount, "file", unix.O_RDWR)
		memory := mapShared(fd, pageSize, unix.PROT_READ|unix.PROT_WRITE)
		all.Go(func() {
			for n := int64(1); n <= 10; n++ {
				memory[i] = byte(n)
				orPanic(unix.Ftruncate(fd, n*3*pageSize))
				retrying(byPwritev2, fd, []byte("data"), n*3*pageSize+int64(i)*100+100, unix.RWF_DSYNC)
				orPanic(unix.Fsync(fd))
				_, err := copiers["sendfile"](reader, 0, mount)
				orPanic(err)
			}
			orPanic(unix.Msync(memory, unix.MS_SYNC))
		})
	}
	all.Wait()
	if got, err := os.ReadFile(mounts[0] + "/file"); err != nil || got[0] != 10 || got[1] != 10 {
		return fmt.Errorf("the stores are lost (%v)", err)
	}
	return nil
}

// A program with the SDK appends, and the reader's mount or the master has a fault in between. G3
func TestCopiesSeeSyncedDataAfterFaults(t *testing.T) {
	cluster.NeedsLeases(t)
	testsize.Timers(t)
	o := oneReplica
	o.MasterArgs, o.Background = []string{"--lease-time", leaseTime.String()}, -1
	c := cluster.Start(t, o)
	m := c.Mount()
	c.Shell(m.Path, ": >log")
	shipper := c.Job("ship a log", m.Path)
	expect.PrintedOrEnded(t, shipper, cluster.JobLimit, "open")
	sdk, _ := countedClient(t, c, client.Options{})
	log, err := sdk.OpenFile(t.Context(), "/log", os.O_WRONLY|os.O_APPEND, 0)
	expect.NoError(t, err)
	size := 0
	grow := func() {
		n, err := log.Write([]byte("record\n"))
		expect.NoError(t, errors.Join(err, log.Sync(t.Context())))
		size += n
	}
	for _, fault := range []func(){
		func() {},
		func() { c.Master.Kill(); c.Master.Launch() },
		func() { c.Job("restart the worker", m.Path).Must() },
		func() { c.Job("kill the worker", m.Path).Must() },
	} {
		fault()
		grow()
		shipper.Signal(syscall.SIGUSR1)
		expect.PrintedOrEnded(t, shipper, cluster.JobLimit, fmt.Sprint("copied ", size, " bytes"))
	}
	m.Pause()
	grow() // ends the mount's session
	m.Resume()
	shipper.Signal(syscall.SIGUSR2)
	expect.PrintedOrEnded(t, shipper, cluster.JobLimit, fmt.Sprint("copied ", size, " bytes"))
	shipper.Must()
}

func killWorker(mounts []string) error {
	process, worker := make([]byte, unix.PathMax), 0
	_, err := unix.Getxattr(mounts[0], "system.distrifs.process", process)
	orPanic(err)
	_, err = fmt.Sscan(string(process), &worker)
	orPanic(err)
	return unix.Kill(worker, unix.SIGKILL)
}

// shipLog copies once at each SIGUSR1. After SIGUSR2 it tries until there is more, and ends.
func shipLog(mounts []string) error {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR1, syscall.SIGUSR2)
	log, copied := mustOpen(mounts[0], "log", unix.O_RDONLY), 0
	fmt.Println("open")
	for last := false; !last; {
		last = <-signals == syscall.SIGUSR2
		n, err := copiers["sendfile"](log, int64(copied), mounts[0])
		for ; last && n == 0 && err == nil; time.Sleep(time.Millisecond) {
			n, err = copiers["sendfile"](log, int64(copied), mounts[0])
		}
		if n <= 0 {
			return fmt.Errorf("nothing to copy after %d bytes (%v)", copied, err)
		}
		copied += n
		fmt.Println("copied", copied, "bytes")
	}
	return nil
}
