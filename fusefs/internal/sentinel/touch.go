package sentinel

import (
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

const (
	touchLinger   = 5 * time.Second       // starting the process costs as much as a thousand requests
	touchPatience = 50 * time.Millisecond // the holder of the inode's lock may be waiting for the caller
)

// Toucher has a helper of its own, because a touch may wait for a caller that waits for the sentinel. A nil
// Toucher does nothing.
type Toucher struct {
	device string
	helper helper
	finder finder
}

// NewToucher takes the mount's device, such as "0:57".
func NewToucher(device string) *Toucher {
	return &Toucher{device: device, helper: helper{linger: touchLinger}, finder: finder{helper: helper{linger: touchLinger}}}
}

// Close waits for a touch in progress, which keeps the mount busy, and ends the helper until the next.
func (t *Toucher) Close() {
	if t != nil {
		t.helper.close()
		t.finder.close()
	}
}

// Touch makes the kernel send a SETATTR for the file that a thread has open as fd, if its st_ino is number.
// It waits briefly for that, and does nothing while another touch is in progress.
func (t *Toucher) Touch(thread uint32, fd int, number uint64) {
	if done := t.start(jobTouch, thread, fd, number); done != nil {
		select {
		case <-done:
		case <-time.After(touchPatience):
		}
	}
}

// Stat is like Touch, but causes a GETATTR and waits only for the helper to start. It returns nil if the helper is at work.
func (t *Toucher) Stat(thread uint32, fd int, number uint64) (done <-chan struct{}) {
	return t.start(jobStat, thread, fd, number)
}

func (t *Toucher) start(kind string, thread uint32, fd int, number uint64) <-chan struct{} {
	if t == nil || !t.helper.mu.TryLock() {
		return nil
	}
	if kind == jobStat {
		t.helper.warmUp()
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer t.helper.mu.Unlock()
		_ = t.helper.run(job{kind, t.device, thread, fd, number}) // no caller relies on the effect
	}()
	return done
}

// Touches reports whether a request comes from Touch or Stat. The mount must change nothing for it.
func (t *Toucher) Touches(thread uint32) bool {
	return t != nil && thread != 0 && thread == t.helper.pid.Load()
}

// touch asks only for the access time, so inotify shows it as a read.
func touch(j job) error {
	fd, err := unix.Open(fmt.Sprintf("/proc/%d/fd/%d", j.thread, j.fd), unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	var st unix.Statx_t
	if err := unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_INO, &st); err != nil {
		return err
	}
	if deviceOf(&st) != j.device || st.Ino != j.number {
		return errors.New("the descriptor is of another file")
	}
	if j.kind == jobStat {
		return unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_FORCE_SYNC, unix.STATX_SIZE, &st)
	}
	return unix.UtimesNanoAt(fd, "", []unix.Timespec{{Nsec: unix.UTIME_NOW}, {Nsec: unix.UTIME_OMIT}}, unix.AT_EMPTY_PATH)
}
