package iothread

import (
	"errors"
	"math"
	"os"
	"runtime"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
)

// Enable must precede Go. The program must not have opened or changed a descriptor yet.
func Enable() error {
	r, w, err := os.Pipe() // starts the runtime's poller
	if err != nil {
		return err
	}
	if err := errors.Join(r.Close(), w.Close()); err != nil {
		return err
	}
	entries, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return err
	}
	keep := []int{unix.Stdin, unix.Stdout, unix.Stderr}
	for _, e := range entries {
		fd, _ := strconv.Atoi(e.Name())
		flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0)
		if err == nil && flags&unix.FD_CLOEXEC != 0 { // so it was not inherited
			keep = append(keep, fd)
		}
	}
	newThread = func(f func()) {
		withOwnThread(func() {
			unshare(keep)
			for ; ; f = <-idle {
				f()
			}
		})
	}
	return nil
}

// withOwnThread locks f to a thread other than the main one, which /proc/self describes.
func withOwnThread(f func()) {
	runtime.LockOSThread()
	if unix.Gettid() != os.Getpid() {
		f()
		return
	}
	defer runtime.UnlockOSThread()
	locked := make(chan struct{})
	go withOwnThread(func() {
		close(locked)
		f()
	})
	<-locked
}

// unshare leaves the thread with only some descriptors. If a seccomp filter forbids that, its name
// still lets the mount's next worker begin.
func unshare(keep []int) {
	_ = os.WriteFile("/proc/thread-self/comm", []byte(Name), 0)
	last := slices.Max(keep)
	if unix.CloseRange(uint(last+1), math.MaxUint32, unix.CLOSE_RANGE_UNSHARE) != nil {
		return
	}
	for fd := range last {
		if !slices.Contains(keep, fd) {
			_ = unix.Close(fd) // it need not be open
		}
	}
}
