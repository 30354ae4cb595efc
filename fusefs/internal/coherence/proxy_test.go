package coherence

import (
	"testing"

	"golang.org/x/sys/unix"
)

type hiddenThreads struct{ Threads }

func (hiddenThreads) Visible(uint32) bool { return false }

func TestHiddenCallersGetNoCachedHandleOnAnyKernel(t *testing.T) { // G5
	f := newFixture(t)
	f.threads, f.noDirectMmap = hiddenThreads{f}, true
	for _, flags := range []uint32{unix.O_RDONLY, unix.O_RDWR} {
		if !f.Create(f.request(0), f.id, f.file, flags).bypasses {
			t.Errorf("a handle with the flags %#x is cached", flags)
		}
	}
}

// The fixture's helper always fails.
func TestWithoutAProxyOnlyNewPermissionsFail(t *testing.T) { // G4
	withSharedFile(t, func(f *fixture, _ uint64) {
		f.threads = hiddenThreads{f}
		f.resizeElsewhere(100)
		f.want("new size", f.ApplyByProxy(f.request(0), &f.file.attr), 0)
		f.file.attr.Mode |= 0o111
		f.want("new mode", f.ApplyByProxy(f.request(0), &f.file.attr), unix.ESTALE)
	})
}
