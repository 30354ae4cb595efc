package coherence

import (
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/succession"
)

// A needless decoy makes an O_PATH descriptor stale, and detaches what is mounted on its name.
func TestDecoysAfterACrash(t *testing.T) {
	for name, test := range map[string]struct {
		name          string
		ttl, after    time.Duration
		locked, decoy bool
	}{
		"the same name":                    {name: "old", locked: true},
		"another name":                     {name: "new", locked: true, decoy: true},
		"the lock is free":                 {name: "new"},
		"the lock has been free":           {name: "new", after: 2 * oldEntryLifetime, locked: true},
		"an unleased entry is still valid": {name: "new", ttl: time.Second, after: time.Second, locked: true, decoy: true},
	} {
		t.Run(name, func(t *testing.T) {
			withMovedFile(t, func(f *fixture) {
				f.file.ttl = test.ttl
				f.lookUp(7, "old", true)
				f.crash()
				if time.Sleep(test.after); test.locked {
					defer f.lockDirectory()()
				}
				if decoy := f.lookUp(7, test.name, false) != 0; decoy != test.decoy {
					t.Errorf("decoy: %v, want %v", decoy, test.decoy)
				}
			})
		})
	}
}

func TestRestartedCallGetsNoDecoyAfterACrash(t *testing.T) {
	for _, thread := range []uint32{hiddenThread, 7} {
		withMovedFile(t, func(f *fixture) {
			f.file.ttl = time.Second
			f.lookUp(thread, "old", true)
			f.crash()
			decoy := f.lookUp(thread, "new", false)
			if f.open(thread, decoy); decoy == 0 || f.lookUp(thread, "new", false) != 0 {
				t.Errorf("thread %d did not get exactly one decoy", thread)
			}
		})
	}
}

func TestHandoverWaitsForCallsFromBeforeACrash(t *testing.T) {
	withMovedFile(t, func(f *fixture) {
		unlock := f.lockDirectory()
		f.crash()
		if f.HandOver(&succession.Handover{}) == nil {
			t.Error("the handover has dropped the digests")
		}
		waitsFor(t, func() { f.AwaitFences(f.t.Context()) }, unlock)
		f.restart()
	})
}
