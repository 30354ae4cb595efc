package coherence

import (
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/proto"
)

// A notification cancels the GETATTR of a SEEK_END that has waited for the successor.
func TestSuccessorNotifiesOnlyFilesWithPages(t *testing.T) {
	for name, c := range map[string]struct {
		before func(*fixture)
		pages  bool
	}{
		"written":                 {func(f *fixture) { f.write(0, "y", 0, 0) }, true},
		"dropped":                 {func(f *fixture) { f.DropOpenFiles(f.t.Context()) }, false},
		"recalled":                {func(f *fixture) { f.Revoke(f.t.Context(), 2, nil)() }, false},
		"read after the drop":     {func(f *fixture) { f.DropPages(2); f.readPage(0, 0) }, true},
		"written during the drop": {func(f *fixture) { f.writeDuringDrop() }, true},
	} {
		t.Run(name, func(t *testing.T) {
			withSharedFile(t, func(f *fixture, _ uint64) {
				c.before(f)
				var handover succession.Handover
				if err := f.HandOver(&handover); err != nil {
					t.Fatal(err)
				}
				notified := false
				next := New(Config{Kernel: &fakeKernel{before: func(int64) { notified = true }}, Threads: f, Leases: f.file, Now: f.now, Log: f.log})
				next.InheritHandle(f.id, f.file, unix.O_RDWR, 0)
				next.InheritFiles(&handover)(t.Context())
				if next.DropInherited(f.id); notified != c.pages {
					t.Errorf("notified: %v, want %v", notified, c.pages)
				}
			})
		})
	}
}

// restart replaces the tracker by its successor.
func (f *fixture) restart() {
	var handover succession.Handover
	if err := f.HandOver(&handover); err != nil {
		f.t.Fatal(err)
	}
	f.succeed(&handover)
}

func (f *fixture) crash() { f.succeed(nil) }

func (f *fixture) succeed(from *succession.Handover) {
	store := &succession.Store{Nodes: f.nodes.records}
	f.Tracker = New(Config{Kernel: f.kernel, Threads: f, Leases: f.file, Now: f.now, Log: f.log})
	f.Keep(store, from)
	f.InheritFiles(from)(f.t.Context())
}

func TestInheritedSightingsEndWhenTheLockIsFree(t *testing.T) {
	withMovedFile(t, func(f *fixture) {
		unlock := f.lockDirectory()
		f.lookUp(7, "source", false)
		f.restart()
		unlock()
		if time.Sleep(time.Second); f.lookUp(7, "target", false) != 0 {
			t.Error("a later call gets a decoy")
		}
	})
}

func (f *fixture) writeDuringDrop() {
	completed := f.beginDrop(f.id)
	f.write(0, "y", 0, 0)
	completed()
}

func TestHandoverWaitsForAFencedDirectory(t *testing.T) {
	withSharedFile(t, func(f *fixture, _ uint64) {
		f.kernel.dirLock <- struct{}{}
		f.ExpireMoved(f.t.Context(), proto.RootInode, staleEntries{map[string]proto.InodeID{"a": 7}, time.Now(), new(atomic.Int32)})
		if f.HandOver(&succession.Handover{}) == nil {
			f.t.Error("a fenced directory was handed over")
		}
		waitsFor(f.t, func() { f.AwaitFences(f.t.Context()) }, func() { <-f.kernel.dirLock })
		if err := f.HandOver(&succession.Handover{}); err != nil {
			f.t.Error(err)
		}
	})
}
