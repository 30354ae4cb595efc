package chunk

import (
	"syscall"
	"testing"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// copyOnWriteFull refuses every change, except an unlink that follows a truncation.
func copyOnWriteFull() func(disk.Op, string) error {
	truncated := ""
	return func(op disk.Op, name string) error {
		switch op {
		case disk.OpTruncate:
			truncated = name
		case disk.OpRemove:
			if name != truncated {
				return syscall.ENOSPC
			}
		case disk.OpWrite, disk.OpRename, disk.OpAllocate, disk.OpPunchHole, disk.OpMkdir, disk.OpSyncDir:
			return syscall.ENOSPC
		}
		return nil
	}
}

func TestStartWhereNothingCanBeWritten(t *testing.T) {
	for _, killed := range []bool{false, true} {
		mem := disk.NewMem()
		s := openStore(t, testOptions(mem, "/data"))
		for n := range 3 {
			must(t, s.settle(0, 1))
			must(t, write(s, testChunk(n), 1, 0, []byte("x"), true))
		}
		registered := s.incarnation
		for epoch := range proto.Epoch(3) {
			if killed {
				s.abandon()
			} else {
				must(t, s.Close())
			}
			mem.SetHook(copyOnWriteFull())
			s = openStoreAt(t, mem)
			must(t, s.join(testCluster, 1, testCapacity, 2+epoch))
			if s.incarnation != registered {
				t.Fatal("an incarnation is used that is not durable")
			}
			wantContent(t, s, 0, "x")
			wantHealthy(t, s)
		}
		must(t, s.Delete(1, 1, 4))
		mem.SetHook(nil)
		wantKind(t, "write before the superblock is saved", write(s, testChunk(0), 1, 0, []byte("y"), false), proto.NoSpace)
		s.refresh()
		must(t, write(s, testChunk(0), 1, 0, []byte("y"), false))
		must(t, s.LetStand(2, 1))
		wantContent(t, s, 2, "x")
		s.abandon()
		s = openStoreAt(t, mem)
		if start := proto.Incarnation(s.incarnation).Start(); start != 3 || s.count() != 2 {
			t.Errorf("start %d with %d replicas", start, s.count())
		}
	}
}

func TestLastWritesBeforeTheDiskFilledStayReadable(t *testing.T) {
	mem := disk.NewMem()
	s := openAtBoot(t, mem, "this")
	must(t, write(s, testChunk(1), 1, 0, []byte("x"), true))
	mem.Inject(disk.Fault{Op: disk.OpWrite, Err: syscall.ENOSPC})
	must(t, s.Close())
	s = openAtBoot(t, mem, "this")
	must(t, s.LetStand(1, 1))
	wantContent(t, s, 1, "x")
}

func TestDiskWithFreeBytesCanStayFull(t *testing.T) {
	mem := disk.NewMem()
	s := openStore(t, testOptions(mem, "/data"))
	free := mem.Inject(disk.Fault{Op: disk.OpRename, Err: syscall.ENOSPC})
	wantKind(t, "write", write(s, testChunk(1), 1, 0, []byte("x"), true), proto.NoSpace)
	if s.refresh(); s.disks()[0].FreeBytes != 0 {
		t.Errorf("it offers space: %v", s.disks()[0])
	}
	free()
	s.refresh()
	must(t, write(s, testChunk(1), 1, 0, []byte("x"), true))
}
