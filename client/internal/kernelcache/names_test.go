package kernelcache

import (
	"slices"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
)

func TestRevokeInvalidatesTheNamesOfItsInode(t *testing.T) {
	run(t, func(tracker *Tracker, kernel *fakeKernel) {
		close(kernel.busy)
		const file, other = 10, 11
		tracker.AddEntry(1, "timed out", file)
		tracker.AddEntry(1, "late", file)
		time.Sleep(entryLifetime)
		tracker.Prolong(1, "late", file)
		tracker.AddEntry(1, "other", other)
		tracker.AddPage(2, []fstypes.DirEntry{{Name: "listed", Inode: file}, {Name: "other link", Inode: other}})
		tracker.AddMoved(3, "renamed", file)
		tracker.AddEntry(4, "expired", file)
		tracker.cached(4).Expired()

		tracker.Revoke(t.Context(), file, nil)()
		if slices.Sort(kernel.names); !slices.Equal(kernel.names, []string{"late", "listed", "renamed"}) {
			t.Errorf("invalidated %q", kernel.names)
		}
		if tracker.HasNamesOf(file) || !tracker.HasNamesOf(other) || tracker.Remaining(1, "other") == 0 {
			t.Error("the log must lose the names of this inode, and only those")
		}
		time.Sleep(entryLifetime)
		if tracker.Trim(); len(tracker.named) > 0 {
			t.Errorf("still indexed: %v", tracker.named)
		}
	})
}
