package coherence

import (
	"sync/atomic"
	"testing"

	"github.com/distrifs/distrifs/fusefs/internal/procfs"
)

// The writer has read the old size, and will zero the pages up to its offset when it runs again.
func TestGrowthWaitsForAnUnannouncedWrite(t *testing.T) { // G3
	for name, beginsLate := range map[string]bool{"that began earlier": false, "that begins meanwhile": true} {
		t.Run(name, func(t *testing.T) {
			withSharedFile(t, func(f *fixture, page uint64) {
				f.writeBy(writeThread, 3*page, "a", 0, 0)
				f.stat() // sees the writer asleep
				var writing, zeroed atomic.Bool
				writing.Store(!beginsLate)
				f.activity = func(thread uint32) procfs.Activity {
					return either(thread != writeThread || !writing.Load(), procfs.Idle, procfs.Activity{})
				}
				dropped := false
				f.kernel.before = func(off int64) {
					if dropped = dropped || off == 0 && zeroed.Load(); !zeroed.Load() {
						writing.Store(true)
					}
				}
				f.resizeElsewhere(3*page + 100)
				waitsFor(t, f.stat, func() {
					zeroed.Store(true)
					writing.Store(false)
				})
				if !dropped || f.kernel.extended != 3*page+100 {
					t.Errorf("the zeros are dropped: %v; the size is raised to %d", dropped, f.kernel.extended)
				}
			})
		})
	}
}

func TestLocalGrowthDoesNotWaitForEarlierWriters(t *testing.T) {
	withSharedFile(t, func(f *fixture, page uint64) {
		f.writeBy(writeThread, 3*page, "a", 0, 0)
		f.stat()
		f.writeBy(writeThread+1, 3*page+1, "a", 0, 0)
		f.activity = func(thread uint32) procfs.Activity {
			if thread == writeThread {
				t.Error("it waits for the earlier writer")
			}
			return procfs.Idle
		}
		f.stat()
	})
}
