package wal

import (
	"bytes"
	"context"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
)

// watchedJournal tells whether the test's own goroutine applies a record.
type watchedJournal struct {
	journal
	byProposer bool
}

func onTestGoroutine() bool { return bytes.Contains(debug.Stack(), []byte("wal.propose(")) }

func (j *watchedJournal) Apply(r Record) any {
	j.byProposer = onTestGoroutine()
	return j.journal.Apply(r)
}

func TestAnIdleLogWakesNoGoroutine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, j := disk.NewMem(), &watchedJournal{}
		g, err := Open(tiny(m), j)
		must(t, err)
		defer g.Close()
		propose(t, g, "first")
		synctest.Wait()
		synced := false
		m.SetHook(func(op disk.Op, _ string) error {
			if op == disk.OpSync {
				synced = onTestGoroutine()
			}
			return nil
		})
		propose(t, g, "second")
		if m.SetHook(nil); !synced || !j.byProposer {
			t.Errorf("the proposer has synced: %v, and applied: %v", synced, j.byProposer)
		}
	})
}

// L9: the appender's timer must not make it write after a proposer has met a failure.
func TestNoProbeFollowsAProposersFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := disk.NewMem()
		g, _ := start(t, tiny(m))
		defer g.Close()
		m.SetHook(func(op disk.Op, _ string) error {
			if op == disk.OpSync {
				time.Sleep(2 * maxProbeWait)
			}
			return nil
		})
		propose(t, g, "shows that the disk is slow")
		synctest.Wait()
		m.Inject(disk.Fault{Op: disk.OpSync, Path: "*.log", Times: 1})
		writes := m.Calls(disk.OpWrite)
		if _, err := g.Propose(context.Background(), 1, []byte("failing")); err == nil {
			t.Fatal("the sync did not fail")
		}
		if time.Sleep(time.Hour); m.Calls(disk.OpWrite) != writes+1 {
			t.Errorf("%d writes, want only that of the proposal", m.Calls(disk.OpWrite)-writes)
		}
	})
}
