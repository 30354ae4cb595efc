package coherence

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/distrifs/distrifs/fusefs/internal/procfs"
)

// A thread that got a new size here may since have gone on to read the file through another mount, where
// its page waits for a write, and that write for this recall.
func TestRecallDoesNotWaitForACutterThatWaitsForAPage(t *testing.T) {
	withSharedFile(t, func(f *fixture, page uint64) {
		var waits atomic.Bool
		f.activity = func(thread uint32) procfs.Activity {
			blocked := thread == 7 && waits.Load()
			return either(blocked, procfs.OnPage, procfs.Idle)
		}
		f.file.ttl = 0
		f.resizeElsewhere(100)
		f.stat()
		waits.Store(true)
		f.resizeElsewhere(4 * page)
		answered := make(chan struct{})
		go func() {
			defer close(answered)
			r := f.request(8)
			defer r.End()
			f.ReplyAttr(r, new(f.file.attr))
		}()
		time.Sleep(time.Millisecond)
		began := time.Now()
		f.Revoke(t.Context(), f.Inode(f.id), nil)()
		if took := time.Since(began); took > time.Second || f.kernel.extended == 4*page {
			t.Errorf("the recall took %v, and the size is %d", took, f.kernel.extended)
		}
		waits.Store(false)
		if <-answered; f.kernel.extended != 4*page {
			t.Errorf("afterwards the size is %d", f.kernel.extended)
		}
	})
}

// No request holds the inode for a pushed size, so the kernel can forget it and look it up again meanwhile.
func TestPushedSizeOutlastsTheInode(t *testing.T) {
	for _, lookedUp := range []bool{false, true} {
		withSharedFile(t, func(f *fixture, page uint64) {
			f.resizeElsewhere(5 * page)
			f.kernel.before = func(int64) {
				f.kernel.before = nil
				f.Release(f.h)
				if f.Forget(f.id, 1); lookedUp {
					f.nodes.addLookup(f.id)
				}
			}
			f.RaiseSize(f.t.Context(), f.file.attr.Inode, 5*page, f.file.attr.Change)
			if kept := f.nodes.nodes[f.id] != nil; kept != lookedUp {
				f.t.Errorf("looked up again: %v, but the record is kept: %v", lookedUp, kept)
			}
		})
	}
}
