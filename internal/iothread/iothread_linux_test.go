package iothread

import (
	"io"
	"os"
	"runtime"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestMain(m *testing.M) {
	if err := Enable(); err != nil {
		panic(err)
	}
	m.Run()
}

func TestThreadsHoldNoDescriptorOfTheProcess(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	const threads = 8
	fd, seen, release := w.Fd(), make(chan error), make(chan struct{})
	defer close(release)
	for range threads {
		Go(func() {
			_, err := unix.FcntlInt(fd, unix.F_GETFD, 0)
			if unix.Gettid() == os.Getpid() {
				err = unix.EEXIST
			}
			seen <- err
			<-release
		})
		if err := <-seen; err != unix.EBADF {
			t.Fatalf("got %v, want EBADF on a thread other than the main one", err)
		}
	}
	w.Close()
	if _, err := r.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("read: %v", err)
	}
}

// Timers and the collector use the poller, from whichever thread. The runtime aborts without it.
func TestRuntimeWorksOnTheThreads(t *testing.T) {
	var all sync.WaitGroup
	for range 4 {
		all.Add(1)
		Go(func() {
			defer all.Done()
			for range 20 {
				_ = unix.Nanosleep(&unix.Timespec{Nsec: 1e6}, nil)
				time.Sleep(time.Millisecond)
				runtime.GC()
			}
		})
	}
	all.Wait()
}
