package store_test

import (
	"math/rand/v2"
	"syscall"
	"testing"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/store"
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
		s := OpenJoined(t, DirOptions(mem, "/data"))
		for n := range 3 {
			Must(t, s.Replicas().SyncIdle(0, 1))
			Must(t, Write(s, Chunk(n), 1, 0, []byte("x"), true))
		}
		registered := s.Identity().Incarnation()
		for epoch := range proto.Epoch(3) {
			if killed {
				Abandon(s)
			} else {
				Must(t, s.Close())
			}
			mem.SetHook(copyOnWriteFull())
			s = Reopen(t, mem)
			Must(t, s.Identity().Join(Cluster, 1, Capacity, 2+epoch))
			if s.Identity().Incarnation() != registered {
				t.Fatal("an incarnation is used that is not durable")
			}
			WantContent(t, s, 0, "x")
			WantHealthy(t, s)
		}
		Must(t, s.Delete(1, 1, 4))
		mem.SetHook(nil)
		WantKind(t, "write before the superblock is saved", Write(s, Chunk(0), 1, 0, []byte("y"), false), proto.NoSpace)
		RefreshAll(s)
		Must(t, Write(s, Chunk(0), 1, 0, []byte("y"), false))
		Must(t, s.MakeAuthoritative(2, 1))
		WantContent(t, s, 2, "x")
		Abandon(s)
		s = Reopen(t, mem)
		if start := proto.Incarnation(s.Identity().Incarnation()).Start(); start != 3 || s.Replicas().Count() != 2 {
			t.Errorf("start %d with %d replicas", start, s.Replicas().Count())
		}
	}
}

func TestLastWritesBeforeTheDiskFilledStayReadable(t *testing.T) {
	mem := disk.NewMem()
	s := openAtBoot(t, mem, "this")
	Must(t, Write(s, Chunk(1), 1, 0, []byte("x"), true))
	mem.Inject(disk.Fault{Op: disk.OpWrite, Err: syscall.ENOSPC})
	Must(t, s.Close())
	s = openAtBoot(t, mem, "this")
	Must(t, s.MakeAuthoritative(1, 1))
	WantContent(t, s, 1, "x")
}

func TestDiskWithFreeBytesCanStayFull(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	free := mem.Inject(disk.Fault{Op: disk.OpRename, Err: syscall.ENOSPC})
	WantKind(t, "write", Write(s, Chunk(1), 1, 0, []byte("x"), true), proto.NoSpace)
	if RefreshAll(s); s.Disks()[0].FreeBytes != 0 {
		t.Errorf("it offers space: %v", s.Disks()[0])
	}
	free()
	RefreshAll(s)
	Must(t, Write(s, Chunk(1), 1, 0, []byte("x"), true))
}

func TestNoSpace(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	Must(t, Write(s, Chunk(0), 1, 0, make([]byte, 1), true))
	mem.SetCapacity(8 << 20)
	RefreshAll(s)
	var err error
	n := 1
	for ; err == nil; n++ {
		err = Write(s, Chunk(n), 1, 0, RandomBytes(rand.New(rand.NewPCG(1, 1)), Capacity), true)
	}
	WantKind(t, "full", err, proto.NoSpace)
	if s.Disks()[0].Fault == "" && s.Disks()[0].FreeBytes >= datadir.MinFree {
		t.Errorf("a full disk is reported as %v", s.Disks()[0])
	}
	if left := TempFiles(t, mem, "/data"); len(left) > 0 {
		t.Errorf("drafts are left: %q", left)
	}
	for old := 1; old < n-1; old++ { // what was acknowledged is still good
		if got, err := Read(t, s, Chunk(old), 1, 0, Capacity); err != nil || len(got) != Capacity {
			t.Errorf("chunk %d: %d bytes, %v", old, len(got), err)
		}
	}
	for old := 1; old < n-1; old++ {
		Must(t, s.Delete(proto.ChunkID(old), 1, 1))
	}
	RefreshAll(s)
	Must(t, Write(s, Chunk(100), 1, 0, []byte("room again"), true))
	if s.Disks()[0].Fault != "" {
		t.Errorf("reported: %v", s.Disks()[0])
	}
}

// A chunkserver without any free space starts and joins a restarted master, because its replicas
// are needed.
func TestStartWithAFullDisk(t *testing.T) {
	mem := disk.NewMem()
	o := DirOptions(mem, "/data")
	o.Boot = "this"
	s := OpenJoined(t, o)
	Must(t, Write(s, Chunk(0), 1, 0, []byte("x"), true))
	total, free, err := mem.Usage("/data")
	Must(t, err)
	mem.SetCapacity(total - free)
	for epoch := range proto.Epoch(3) {
		Must(t, s.Identity().Join(Cluster, 1, Capacity, 1+epoch))
		if epoch == 1 {
			Abandon(s)
		} else {
			Must(t, s.Close())
		}
		s, err = store.Open(o)
		Must(t, err)
	}
	Must(t, s.MakeAuthoritative(0, 1))
	if got, err := Read(t, s, Chunk(0), 1, 0, 1); err != nil || string(got) != "x" {
		t.Errorf("read: %q, %v", got, err)
	}
}

func TestFullMemoryIsLikeAFullDisk(t *testing.T) {
	options := DirOptions(disk.NewMem(), "/a", "/b")
	options.Memory = 3 * 500 // half of it is for replicas
	s := OpenJoined(t, options)
	wantFault := func(want string) {
		t.Helper()
		for _, d := range s.Disks() {
			if d.Fault != want || (d.FreeBytes == 0) != (want != "") {
				t.Errorf("with %d replicas: %v", s.Replicas().Count(), d)
			}
		}
	}
	for n := range 3 {
		wantFault("")
		Must(t, Write(s, Chunk(n), 1, 0, []byte("x"), true))
	}
	wantFault(proto.DiskFull)
	WantKind(t, "a further replica", Write(s, Chunk(3), 1, 0, []byte("x"), true), proto.NoSpace)
	Must(t, Write(s, Chunk(1), 1, 1, []byte("y"), false))
	WantContent(t, s, 1, "xy")
	Must(t, s.Replicas().Delete(1, 1))
	wantFault("")
	Must(t, Write(s, Chunk(3), 1, 0, []byte("x"), true))
}
