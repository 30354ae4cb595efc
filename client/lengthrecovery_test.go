package client

import (
	"testing"
	"testing/synctest"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// G1: who appends and syncs tells the master once that the file goes on growing, and where it ends when that is over.
func TestSyncsOfAGrowingFileTellNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, f, master := syncedFile(t, 1000)
		end := int64(1000)
		told := func(what string, growing bool, size int64, fn func()) {
			t.Helper()
			fn()
			synctest.Wait()
			var change *pb.ChangeBehind
			for len(master.told) > 0 {
				change = (<-master.told).Changes[0]
			}
			if change.GetGrowing() != growing || change.GetSize() != uint64(size) {
				t.Errorf("%s: the master is told %v", what, change)
			}
		}
		grow := func() {
			t.Helper()
			mustWrite(t, f, noise(2, 100), end)
			end += 100
			must(t, f.Sync(t.Context()))
		}
		told("the first append", false, 1100, grow)
		told("the second", true, 1200, grow)
		told("the third", false, 0, grow)
		told("the fourth", false, 0, grow)
		told("a write within", false, 0, func() {
			mustWrite(t, f, noise(3, 10), 0)
			must(t, f.Sync(t.Context()))
		})
		told("a flush", false, 1400, func() { must(t, f.Flush(t.Context())) })
		told("an append after it", true, 1500, grow)
		must(t, f.Flush(t.Context()))
		if len(master.told) != 1 || (<-master.told).Changes[0].Growing {
			t.Error("the master is not told that this is the end")
		}
		told("an append after that", true, 1600, grow)
		told("the next", false, 0, grow)
		must(t, f.Truncate(t.Context(), 1450))
		end = 1450
		for range 4 { // its replicas have more than the file
			told("an append after a truncation", false, end+100, grow)
		}
		told("a close", false, 0, func() { must(t, f.Close()) })
	})
}

// When the session ends the master finds what was synced, and only the rest is lost and told so. G1, L10
func TestAGrowingFileAfterItsSession(t *testing.T) {
	for _, more := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			_, f, _ := syncedFile(t, 1000)
			for n := range int64(4) {
				mustWrite(t, f, noise(2, 100), 1000+100*n)
				must(t, f.Sync(t.Context()))
			}
			if more {
				mustWrite(t, f, noise(3, 100), 1400)
			}
			recovery := f.c.files.Expire()
			recovery.Refuse(map[proto.InodeID]error{f.Inode(): proto.SessionExpired})
			recovery.Finish(func(proto.InodeID) {})
			if err := f.Flush(t.Context()); (err != nil) != more {
				t.Errorf("something more was written: %v; the flush says %v", more, err)
			}
			_ = f.Close()
		})
	}
}
