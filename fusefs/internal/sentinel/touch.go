package sentinel

import (
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

const touchLinger = 5 * time.Second // starting the process costs as much as a thousand requests

// Getters is how many jobs of Stat can run at once. One may sleep for a page whose READ waits for the next.
const Getters = 4

// Toucher has a helper for each kind of job, because one may wait for a caller that waits for another. A nil
// Toucher does nothing.
type Toucher struct {
	device  string
	setter  helper
	getters [Getters]helper
	lockers [4]helper // by node, so that few files wait for another's lock
	finder  finder
}

// NewToucher takes the mount's device, such as "0:57".
func NewToucher(device string) *Toucher {
	t := &Toucher{device: device}
	for _, h := range t.helpers() {
		h.linger = touchLinger
	}
	return t
}

func (t *Toucher) helpers() []*helper {
	all := []*helper{&t.setter, &t.finder.helper}
	for i := range t.getters {
		all = append(all, &t.getters[i])
	}
	for i := range t.lockers {
		all = append(all, &t.lockers[i])
	}
	return all
}

// Close waits for the jobs in progress, which keep the mount busy, and ends the helpers until the next.
func (t *Toucher) Close() {
	if t != nil {
		for _, h := range t.helpers() {
			h.close()
		}
	}
}

// Touch makes the kernel send a SETATTR for the file that a thread has open as fd, if its st_ino is number.
// It waits only for the helper to start, and returns nil if that is at work.
func (t *Toucher) Touch(thread uint32, fd int, number uint64) (done <-chan struct{}) {
	if t == nil {
		return nil
	}
	return t.setter.begin(job{jobTouch, t.device, thread, fd, number})
}

// Stat is like Touch, but causes a GETATTR.
func (t *Toucher) Stat(thread uint32, fd int, number uint64) (done <-chan struct{}) {
	for i := 0; t != nil && i < Getters && done == nil; i++ {
		done = t.getters[i].begin(job{jobStat, t.device, thread, fd, number})
	}
	return done
}

func (h *helper) begin(j job) <-chan struct{} {
	if !h.mu.TryLock() {
		return nil
	}
	h.warmUp()
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer h.mu.Unlock()
		_ = h.run(j) // no caller relies on the effect
	}()
	return done
}

// Touches reports whether a request comes from Touch or Stat. The mount must change nothing for it.
func (t *Toucher) Touches(thread uint32) bool {
	if t == nil || thread == 0 {
		return false
	}
	for i := range t.getters {
		if thread == t.getters[i].pid.Load() {
			return true
		}
	}
	return thread == t.setter.pid.Load()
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
