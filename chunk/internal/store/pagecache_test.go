package store_test

import (
	"bytes"
	"testing"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
)

// Within one boot, a replica is complete only if the page cache has kept its unsynced writes.
func TestSameBootProvesNothing(t *testing.T) {
	var mem *disk.Mem
	var file string
	for name, lose := range map[string]func(*store.Store){
		"a remount": func(s *store.Store) {
			Abandon(s)
			mem = mem.CrashClone(1)
		},
		"a failed write-back": func(s *store.Store) {
			Abandon(s)
			mem.FailWriteBack(file)
		},
		"a failed write-back that the kernel forgot": func(s *store.Store) {
			Abandon(s)
			mem.FailWriteBack(file)
			mem.Evict()
		},
		"a failure that only the filesystem reports": func(s *store.Store) {
			Abandon(s)
			mem.Inject(disk.Fault{Op: disk.OpSyncAll})
		},
		"a stop on a disk that fails everything": func(s *store.Store) {
			for _, op := range []disk.Op{disk.OpSync, disk.OpWrite, disk.OpRemove} {
				defer mem.Inject(disk.Fault{Op: op})()
			}
			if s.Close() == nil {
				t.Error("the stop reports no error")
			}
			mem.Evict()
		},
	} {
		t.Run(name, func(t *testing.T) {
			mem = disk.NewMem()
			s := openAtBoot(t, mem, "same")
			Must(t, Write(s, Chunk(1), 1, 0, bytes.Repeat([]byte("o"), 20_000), true))
			Must(t, s.Sync(Chunk(1), 1))
			Must(t, Write(s, Chunk(1), 1, 0, bytes.Repeat([]byte("n"), 20_000), false))
			file = s.Replicas().Find(1).Locate().Path
			lose(s)
			for start := range 2 {
				s = openAtBoot(t, mem, "same")
				if st := s.Replicas().State(1); !st.Unclean || st.Complete {
					t.Errorf("start %d finds %v", start, st)
				}
				Abandon(s)
			}
		})
	}
}

// On a real filesystem, the death of the process alone leaves every kind of file complete.
func TestKillLeavesReplicasComplete(t *testing.T) {
	o := DirOptions(disk.OS, t.TempDir())
	o.Boot = "same"
	s := CompactStore(t, o)
	small, large := []byte("small"), bytes.Repeat([]byte("l"), 20_000)
	for n := 1; n <= 3; n++ {
		Must(t, Write(s, Chunk(n), 1, 0, small, true))
	}
	Must(t, Write(s, Chunk(2), 1, 0, large, false)) // expanded into a new file
	Must(t, s.Sync(Chunk(3), 1))
	for start := range 2 {
		Abandon(s)
		s = OpenJoined(t, o)
		for _, st := range s.Replicas().BucketStates(0, 1) {
			if !st.Complete {
				t.Errorf("start %d finds %v", start, st)
			}
		}
	}
	Must(t, s.Close())
}
