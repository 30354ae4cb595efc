package fusefs

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/fusefs/internal/procfs"
)

func TestOnlyADyingCallerEndsACall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var dying atomic.Bool
		s := newFixture(t)
		s.threads.dying = func(thread uint32) procfs.Answer {
			if thread == 7 && dying.Load() {
				return procfs.Yes
			}
			return procfs.Unknown
		}
		interrupt := make(chan struct{})
		c := s.begin(interrupt, &fuse.InHeader{Caller: fuse.Caller{Pid: 7}})
		child, cancel := context.WithTimeout(c, time.Hour)
		defer cancel()
		ended := func() bool { time.Sleep(2 * killPoll); synctest.Wait(); return child.Err() != nil }
		if ended() {
			t.Fatal("the call ended by itself")
		}
		close(interrupt)
		if ended() || c.Err() != nil {
			t.Fatal("a signal with a handler ended the call")
		}
		dying.Store(true)
		if !ended() || !errors.Is(c.Err(), context.Canceled) {
			t.Fatal("the caller is dying, and the call goes on")
		}
		c.end()
	})
}

func TestOnlyALockWaitOfAnInvisibleCallerEndsWhenInterrupted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t)
		interrupt := make(chan struct{})
		c := s.begin(interrupt, &fuse.InHeader{})
		defer c.end()
		wait := s.beginInterruptible(interrupt, &fuse.InHeader{})
		defer wait.end()
		close(interrupt)
		<-wait.Done()
		select {
		case <-c.Done():
			t.Error("a signal that may have a handler ended the call")
		case <-time.After(10 * killPoll):
		}
	})
}

func TestACallLeavesNothingBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // which fails if a goroutine remains
		s := newFixture(t)
		unused := s.begin(nil, &fuse.InHeader{})
		if unused.Err() != nil || unused.ctx != nil {
			t.Error("a call that nobody watches has a context")
		}
		unused.end()
		watched := s.begin(make(chan struct{}), &fuse.InHeader{Caller: fuse.Caller{Pid: 7}})
		done := watched.Done()
		watched.end()
		<-done
	})
}
