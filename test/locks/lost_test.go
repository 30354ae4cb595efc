package locks

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func init() {
	cluster.Register("write under a lock", writeJob)
	cluster.Register("modify after losing locks", modifyJob)
}

// writeJob locks a file, prints "held", waits for another file, and then writes to the
// first until that fails.
func writeJob(args []string) error {
	f, err := os.OpenFile(args[0], os.O_RDWR, 0)
	if err == nil {
		err = lockers["fcntl"](f, unix.F_WRLCK, true)
	}
	if err != nil {
		return err
	}
	fmt.Println("held")
	for {
		if _, err := os.Lstat(args[1]); err == nil {
			break
		}
		time.Sleep(10 * time.Millisecond)
	}
	for err == nil {
		if _, err = f.WriteAt([]byte("mine"), 0); err == nil {
			err = f.Sync()
		}
		time.Sleep(10 * time.Millisecond)
	}
	if !errors.Is(err, unix.EIO) {
		return err
	}
	fmt.Println("lost")
	return nil
}

// A mount that the master has not heard of for too long has lost its locks (L8), and who
// goes on writing under one is told.
func TestASilentMountIsToldOfItsLostLocks(t *testing.T) {
	testsize.Timers(t)
	t.Parallel()
	c, files := two(t)
	goOn := filepath.Join(c.Dir, "go-on")
	writer := c.Job("write under a lock", files[0], goOn)
	expect.Printed(t, writer, cluster.JobLimit, "held\n")
	c.Mounts[0].Pause()
	waiter := hold(t, c, "fcntl", files[1])
	c.Mounts[0].Resume()
	c.Shell("/", "touch "+goOn)
	writer.Must()
	waiter.Kill()
}

// modifications are the ways to change a file through a descriptor opened with the flags.
var modifications = map[string]struct {
	flags int
	do    func(fd int) error
}{
	"buffered": {0, writeByte},
	"direct":   {unix.O_DIRECT, writeByte},
	"append":   {unix.O_APPEND, writeByte},
	"truncate": {0, func(fd int) error { return unix.Ftruncate(fd, 0) }},
	"punch": {0, func(fd int) error {
		return unix.Fallocate(fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 0, 2)
	}},
	"copy": {0, func(fd int) error {
		from, to := int64(0), int64(2)
		_, err := unix.CopyFileRange(fd, &from, fd, &to, 2, 0)
		return err
	}},
	"mapped": {0, func(fd int) error {
		page, err := unix.Mmap(fd, 0, 1, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		if err != nil {
			return err
		}
		page[0] = 'x'
		return errors.Join(unix.Msync(page, unix.MS_SYNC), unix.Munmap(page))
	}},
}

func writeByte(fd int) error {
	_, err := unix.Write(fd, []byte("x"))
	return err
}

// lostLock is one file of modifyJob.
type lostLock struct {
	stale, owner *os.File
	lock         locker
	modify       func(fd int) error
	first        chan error
}

// modifyJob locks files on one mount, stops that mount, and takes the locks on another.
func modifyJob(args []string) error {
	pid, err := strconv.Atoi(args[2])
	if err != nil {
		return err
	}
	var files []*lostLock
	for kind, lock := range lockers {
		for name, m := range modifications {
			path := filepath.Join(args[0], kind+"-"+name)
			if err := os.WriteFile(path, []byte("first"), 0o666); err != nil {
				return err
			}
			f, err := os.OpenFile(path, os.O_RDWR|m.flags, 0)
			if err = errors.Join(err, lock(f, unix.F_WRLCK, true)); err != nil {
				return err
			}
			files = append(files, &lostLock{stale: f, lock: lock, modify: m.do, first: make(chan error, 1)})
		}
	}
	if err := unix.Kill(pid, unix.SIGSTOP); err != nil {
		return err
	}
	for _, f := range files {
		err = errors.Join(err, f.takeOver(args[1]))
	}
	if err = errors.Join(err, unix.Kill(pid, unix.SIGCONT)); err != nil {
		return err
	}
	for _, f := range files {
		go func() { f.first <- f.modify(int(f.stale.Fd())) }()
	}
	for _, f := range files {
		if failure := f.check(); failure != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", f.stale.Name(), failure))
		}
	}
	return err
}

func (f *lostLock) takeOver(mount string) (err error) {
	if f.owner, err = os.OpenFile(filepath.Join(mount, filepath.Base(f.stale.Name())), os.O_RDWR, 0); err != nil {
		return err
	}
	if err := f.lock(f.owner, unix.F_WRLCK, true); err != nil {
		return err
	}
	_, err = f.owner.WriteAt([]byte("owner"), 0)
	return errors.Join(err, f.owner.Sync())
}

func (f *lostLock) check() error {
	if first, second := <-f.first, f.modify(int(f.stale.Fd())); !errors.Is(first, unix.EIO) || !errors.Is(second, unix.EIO) {
		return fmt.Errorf("without the lock: %v, then %v; want EIO", first, second)
	}
	if text, err := os.ReadFile(f.owner.Name()); string(text) != "owner" {
		return fmt.Errorf("the new holder reads %q, %v", text, err)
	}
	return errors.Join(f.owner.Close(), f.lock(f.stale, unix.F_WRLCK, true), f.modify(int(f.stale.Fd())))
}

// L8: nothing changes a file through a descriptor whose lock was lost, until it is locked again.
func TestEveryModificationFailsAfterALostLock(t *testing.T) {
	testsize.Timers(t)
	t.Parallel()
	c, _ := two(t)
	c.Job("modify after losing locks", c.Mounts[0].Path, c.Mounts[1].Path, strconv.Itoa(c.Mounts[0].Worker())).Must()
}
