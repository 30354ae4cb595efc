package crash

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func init() { cluster.Register("outage", useInOutage) }

// useInOutage opens a file, and uses it in the given way once the marker file exists.
func useInOutage(args []string) error {
	how, path, marker := args[0], args[1], args[2]
	fd, err := unix.Open(path, unix.O_RDWR, 0)
	if err != nil {
		return err
	}
	lock := func(kind int16) error { return unix.FcntlFlock(uintptr(fd), unix.F_SETLK, &unix.Flock_t{Type: kind}) }
	if strings.Contains(how, "lock") {
		if err := lock(unix.F_WRLCK); err != nil {
			return err
		}
	}
	if how == "map" {
		memory, err := unix.Mmap(fd, 0, len(how), unix.PROT_WRITE, unix.MAP_SHARED)
		if err != nil {
			return err
		}
		copy(memory, how)
	}
	fmt.Println("ready")
	for unix.Access(marker, unix.F_OK) != nil {
		time.Sleep(10 * time.Millisecond)
	}
	if _, err := unix.Write(fd, []byte(how)); err != nil {
		return err
	}
	fmt.Println("written")
	switch how {
	case "fsync":
		return unix.Fsync(fd)
	case "close", "close locked":
		return unix.Close(fd)
	case "unlock":
		return lock(unix.F_UNLCK)
	case "downgrade lock":
		return lock(unix.F_RDLCK)
	}
	return nil
}

// Neither a lock nor an exit, at which the kernel drops all signals, may keep a process alive.
func TestWritersEndInAnOutageAndLoseNothing(t *testing.T) {
	cluster.NeedsLeases(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true})
	m, other, marker := c.Mount(), c.Mount(), filepath.Join(c.Dir, "outage")
	jobs := map[string]*cluster.Job{}
	for _, how := range []string{"fsync", "close", "close locked", "unlock", "downgrade lock", "exit", "exit locked"} {
		c.Shell(other.Path, "touch '"+how+"'")
		held, err := os.Open(filepath.Join(other.Path, how)) // so that the master has the locks
		expect.NoError(t, err)
		defer held.Close()
		jobs[how] = c.Job("outage", how, filepath.Join(m.Path, how), marker)
		expect.Printed(t, jobs[how], cluster.JobLimit, "ready")
	}
	c.Chunkservers[0].Pause()
	expect.NoError(t, os.WriteFile(marker, nil, 0o644))
	for how, job := range jobs {
		if expect.Printed(t, job, cluster.JobLimit, "written"); !strings.HasPrefix(how, "exit") {
			cluster.Until(t, cluster.JobLimit, how+" blocks", job.Blocked)
			job.Signal(syscall.SIGKILL)
		}
	}
	for how, job := range jobs {
		if out, err := job.Wait(cluster.JobLimit); job.Ended() != syscall.SIGKILL && (err != nil || !strings.HasPrefix(how, "exit")) {
			t.Errorf("%s: %v: %s", how, err, out)
		}
	}
	c.Chunkservers[0].Resume()
	for how := range jobs {
		f, err := os.OpenFile(filepath.Join(other.Path, how), os.O_RDWR, 0)
		expect.NoError(t, err)
		defer f.Close()
		cluster.Until(t, cluster.JobLimit, "the lock is free", func() error {
			return unix.FcntlFlock(f.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
		})
		if got := string(read(t, f.Name())); got != how {
			t.Errorf("%s holds %q", how, got)
		}
	}
}

// The kernel waits for the write-back of a mapping in exit, and that needs a lease.
func TestAMappingEndsWithoutAMaster(t *testing.T) {
	cluster.NeedsLeases(t)
	testsize.Timers(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true, MasterArgs: []string{"--lease-time", "1s"}})
	m := c.Mount()
	c.Shell(m.Path, "printf old >file")
	job := c.Job("outage", "map", filepath.Join(m.Path, "file"), filepath.Join(c.Dir, "never"))
	expect.Printed(t, job, cluster.JobLimit, "ready")
	c.Master.Pause()
	time.Sleep(1500 * time.Millisecond) // the lease lapses
	job.Signal(syscall.SIGKILL)
	if out, err := job.Wait(cluster.JobLimit); job.Ended() != syscall.SIGKILL {
		t.Errorf("%v: %s", err, out)
	}
	c.Master.Resume()
	if got := c.Shell(m.Path, "sync file; dd if=file iflag=direct status=none"); got != "map" {
		t.Errorf("the file holds %q", got)
	}
}

// The kernel does not interrupt asynchronous requests. They keep pages locked, and a process in exit.
func TestReadersLeaveNothingBehindInAnOutage(t *testing.T) {
	cluster.NeedsProgram(t, "fio")
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true})
	m := c.Mount("-o", "no-short-circuit")
	c.Shell(m.Path, "for f in cached direct; do dd if=/dev/urandom of=$f bs=1M count=4 conv=fsync; done")
	m.Remount()
	c.Chunkservers[0].Pause()
	defer c.Chunkservers[0].Resume()
	for _, job := range []*cluster.Job{
		c.Command(m.Path, "cat", "cached"),
		c.Command(m.Path, "fio", "--thread", "--name=vm", "--filename=direct", "--readonly", "--rw=randread", "--direct=1", "--ioengine=libaio", "--iodepth=8"),
	} {
		cluster.Until(t, cluster.JobLimit, "the reader blocks", job.Blocked)
		time.Sleep(1500 * time.Millisecond) // fio does not say when it has submitted
		job.Signal(syscall.SIGKILL)
		if out, err := job.Wait(cluster.JobLimit); job.Ended() != syscall.SIGKILL {
			t.Errorf("%v: %s", err, out)
		}
	}
	c.Shell(m.Path, "truncate -s 0 cached") // the kernel locks each page
}

// Under a memory limit, the kernel may have only 128 requests in the background.
func TestManyStuckReadersDoNotStallOthers(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true})
	m := c.Mount("-o", "memory-limit=256MiB")
	c.Shell(m.Path, "head -c 64K /dev/urandom >../source; for i in {1..150}; do cp ../source stuck-$i; done; sync .")
	c.Chunkservers[0].Kill()
	c.AddChunkserver()
	c.WaitAlive()
	c.Shell(m.Path, "cp ../source healthy")
	m.Remount()
	readers := c.Command(m.Path, "bash", "-ec", `for f in stuck-*; do cmp ../source $f & pids+=($!); done
		for pid in ${pids[@]}; do until grep -q 'State:.D' /proc/$pid/status || grep -q request_wait /proc/$pid/wchan; do sleep 0.01; done; done
		echo waiting; for pid in ${pids[@]}; do wait $pid; done`)
	expect.Printed(t, readers, cluster.JobLimit, "waiting")
	c.Shell(m.Path, "cmp ../source healthy")
	c.Chunkservers[0].Launch()
	readers.Must()
}

func TestLostDataFailsOnAHardMount(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(t *testing.T, path string){
		"corrupt": func(t *testing.T, path string) {
			flipByte(t, path, int64(bytes.Index(read(t, path), []byte("payload"))))
		},
		"deleted": func(t *testing.T, path string) {
			expect.NoError(t, os.Remove(path))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := cluster.Start(t, cluster.Options{Chunkservers: 2, Memory: true})
			m := c.Mount()
			c.Shell(m.Path, "mkdir v; for f in plain v/shared; do echo payload >$f; sync $f; done")
			c.Tool("snapshot", "create", ":/v", "s").Must()
			for _, server := range c.Chunkservers {
				server.Stop()
			}
			for _, files := range c.ChunkFiles() {
				for _, file := range files {
					damage(t, file.Path)
				}
			}
			for _, server := range c.Chunkservers {
				server.Launch()
			}
			for range 2 { // the second time, the master knows
				m.Remount()
				c.Shell(m.Path, `fails() { if "$@" 2>../error; then exit 1; fi; grep Input/output ../error; }
					for f in plain v/shared; do fails cat $f; fails dd if=/dev/zero of=$f bs=1 count=1 conv=notrunc,fsync; done`)
			}
		})
	}
}

func TestOnlyAnOperatorGivesUpAChunkserver(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true, MasterArgs: []string{"--dead-after", "1s"}})
	m := c.Mount()
	c.Shell(m.Path, "echo payload >file; sync file")
	m.Remount()
	c.Chunkservers[0].Kill()
	c.AddChunkserver()
	reader := c.Command(m.Path, "cat", "file")
	time.Sleep(3 * time.Second) // longer than the master waits for it
	cluster.Until(t, cluster.JobLimit, "the reader blocks", reader.Blocked)
	c.Tool("decommission", "1").Must()
	if out, err := reader.Wait(cluster.JobLimit); err == nil || !strings.Contains(out, "Input/output") {
		t.Errorf("%v: %s", err, out)
	}
}

func TestHardMountsEndInAnOutage(t *testing.T) {
	cluster.NeedsLeases(t)
	testsize.Timers(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true})
	stopped, unmounted, detached, idle := c.Mount(), c.Mount(), c.Mount(), c.Mount("-o", "no-short-circuit")
	c.Shell(stopped.Path, "echo text >read; sync read")
	c.Chunkservers[0].Pause()
	reader := c.Command("/", "cat", filepath.Join(idle.Path, "read"))
	var writers []*cluster.Job
	for _, m := range []*cluster.Mount{stopped, unmounted, detached} {
		writers = append(writers, c.Command("/", "bash", "-c", "exec >$0; printf text", filepath.Join(m.Path, m.Name)))
	}
	for _, writer := range writers {
		writer.Must()
	}
	helper := filepath.Join(c.Dir, "umount.distrifs")
	pid, _ := fusefs.ServingPID(idle.Path)
	program, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid))
	expect.NoError(t, err)
	expect.NoError(t, os.Symlink(program, helper))

	umount := c.Command("/", helper, unmounted.Path)
	c.Command("/", helper, "-l", detached.Path).Must()
	stopped.Signal(syscall.SIGTERM)
	idle.Signal(syscall.SIGTERM)
	if code := idle.Wait(cluster.JobLimit); code != 0 {
		t.Errorf("a mount with nothing to save: exit code %d: %s", code, idle.Output())
	}
	if out, err := reader.Wait(cluster.JobLimit); err == nil {
		t.Errorf("a read without a chunkserver gave %q", out)
	}
	if code := stopped.Wait(cluster.JobLimit); code == 0 || !strings.Contains(stopped.Output(), "could not be flushed") {
		t.Errorf("SIGTERM: exit code %d: %s", code, stopped.Output())
	}
	if out, err := umount.Wait(cluster.JobLimit); err == nil || !strings.Contains(out, "keep this host running") {
		t.Errorf("umount: %v: %s", err, out)
	}
	c.Chunkservers[0].Resume()
	for _, m := range []*cluster.Mount{unmounted, detached} {
		if code := m.Wait(cluster.JobLimit); code != 0 || c.Tool("cat", ":/"+m.Name).Must() != "text" {
			t.Errorf("%s has not saved its file: exit code %d: %s", m.Name, code, m.Output())
		}
	}
}
