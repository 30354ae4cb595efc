package kernelcache

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/proto"
)

// fakeKernel records invalidations. While busy is open, DropNames and DropPages block.
type fakeKernel struct {
	busy chan struct{}

	mu           sync.Mutex
	names        []string
	attrs, pages []proto.InodeID
}

func (k *fakeKernel) DropAttrs(ino proto.InodeID) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.attrs = append(k.attrs, ino)
	return true
}

func (k *fakeKernel) DropPages(ino proto.InodeID) {
	<-k.busy
	k.mu.Lock()
	defer k.mu.Unlock()
	k.pages = append(k.pages, ino)
}

func (k *fakeKernel) DropNames(_ proto.InodeID, names []string) {
	<-k.busy
	k.mu.Lock()
	defer k.mu.Unlock()
	k.names = append(k.names, names...)
}

func run(t *testing.T, test func(*Tracker, *fakeKernel)) {
	synctest.Test(t, func(t *testing.T) {
		tracker, kernel := New(t.Context()), &fakeKernel{busy: make(chan struct{})}
		tracker.Attach(kernel)
		test(tracker, kernel)
	})
}

func TestRevokeInvalidatesOnlyLiveEntriesOfItsDirectory(t *testing.T) {
	run(t, func(tracker *Tracker, kernel *fakeKernel) {
		close(kernel.busy)
		tracker.AddEntry(1, "expired", 0)
		time.Sleep(entryLifetime)
		tracker.AddEntry(1, "a", 0)
		tracker.AddEntry(2, "elsewhere", 0)
		tracker.AddPage(1, []fstypes.DirEntry{{Name: "b"}, {Name: "c"}})
		tracker.Revoke(t.Context(), 1, nil)()
		if !slices.Equal(kernel.names, []string{"a", "b", "c"}) || len(kernel.attrs) != 1 || len(kernel.pages) != 1 {
			t.Errorf("invalidated %q, attributes of %v, pages of %v", kernel.names, kernel.attrs, kernel.pages)
		}
	})
}

func TestABlockedKernelIsWaitedOut(t *testing.T) {
	run(t, func(tracker *Tracker, kernel *fakeKernel) {
		defer close(kernel.busy)
		start, writesBlocked := time.Now(), make(chan struct{})
		close(writesBlocked)
		tracker.AddEntry(1, "a", 0)
		tracker.Revoke(t.Context(), 1, writesBlocked)
		if took := time.Since(start); took != entryLifetime {
			t.Errorf("returned after %v, want %v", took, entryLifetime)
		}
	})
}

// lateKernel applies a reply only when an invalidation waits for it.
type lateKernel struct {
	immediate
	tracker *Tracker
}

func (k lateKernel) AwaitEntries(_ context.Context, dir proto.InodeID) {
	k.tracker.AddEntry(dir, "late", 0)
}

func TestAnEntryAppliedLateIsInvalidated(t *testing.T) {
	run(t, func(tracker *Tracker, kernel *fakeKernel) {
		close(kernel.busy)
		tracker.Attach(lateKernel{immediate{kernel}, tracker})
		tracker.Revoke(t.Context(), 1, nil)
		if !slices.Equal(kernel.names, []string{"late"}) {
			t.Errorf("invalidated %q", kernel.names)
		}
	})
}

func TestWaitCoversBackgroundInvalidations(t *testing.T) {
	run(t, func(tracker *Tracker, kernel *fakeKernel) {
		start := time.Now()
		tracker.AddEntry(1, "a", 0)
		tracker.Discard([]proto.InodeID{1})
		tracker.DropAttrs(2)
		tracker.DropAttrs(3)
		tracker.Wait(time.Millisecond)
		if took := time.Since(start); took != time.Millisecond {
			t.Errorf("the timeout took %v", took)
		}
		close(kernel.busy)
		tracker.Wait(time.Hour)
		if slices.Sort(kernel.attrs); len(kernel.names) != 1 || !slices.Equal(kernel.attrs, []proto.InodeID{1, 2, 3}) {
			t.Errorf("invalidated %q and attributes of %v", kernel.names, kernel.attrs)
		}
	})
}

func TestRemaining(t *testing.T) {
	run(t, func(tracker *Tracker, _ *fakeKernel) {
		tracker.AddEntry(1, "a", 0)
		tracker.AddPage(2, []fstypes.DirEntry{{Name: "b"}})
		time.Sleep(EntryTTL)
		const left = entryLifetime - EntryTTL
		if a, b, page := tracker.Remaining(1, "a"), tracker.Remaining(1, "b"), tracker.Remaining(2, "b"); a != left || b != 0 || page != left {
			t.Errorf("remaining: %v, %v, %v", a, b, page)
		}
		time.Sleep(left)
		if tracker.Trim(); len(tracker.log)+len(tracker.latest) > 0 {
			t.Errorf("records outlive their entries: %v, %v", tracker.log, tracker.latest)
		}
	})
}

func TestNaturalExpiryIsCountedApart(t *testing.T) {
	run(t, func(tracker *Tracker, kernel *fakeKernel) {
		defer close(kernel.busy)
		for i, age := range []time.Duration{0, EntryTTL} {
			tracker.AddEntry(1, "a", 0)
			time.Sleep(age)
			tracker.dropEntries(tracker.kernel, 1)
			if waits, natural := tracker.TimerWaits(), tracker.NaturalExpiries(); waits != 1 || natural != uint64(i) {
				t.Errorf("after an entry of age %v: %d waits and %d natural expiries", age, waits, natural)
			}
		}
	})
}

func TestASteadyLogKeepsItsEntriesAndItsMemory(t *testing.T) {
	run(t, func(tracker *Tracker, _ *fakeKernel) {
		const live = 30
		var names []string
		var first *reply
		for i := range 20 * live {
			names = append(names, strconv.Itoa(i))
			tracker.AddEntry(1, names[i], 0)
			if got, want := tracker.cached(1).Names(), names[max(0, i+1-live):]; !slices.Equal(got, want) {
				t.Fatalf("cached %v, want %v", got, want)
			}
			if i == 5*live {
				first = &tracker.memory[0]
			}
			time.Sleep(entryLifetime / live)
		}
		if first != &tracker.memory[0] {
			t.Error("the log was allocated again")
		}
	})
}
