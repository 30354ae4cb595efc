package replica_test

import (
	"errors"
	"slices"
	"syscall"
	"testing"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/internal/disk"
)

func TestReflinkIsADurableAndIndependentCopy(t *testing.T) {
	mem := disk.NewMem()
	mem.AllowReflinks()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	var original Model
	for _, off := range []uint64{0, Capacity / 2} {
		original.Write(off, RandomContent(10_000))
		Must(t, Write(s, Chunk(1), 1, off, original[off:], true))
	}
	if !s.Replicas().Reflink(t.Context(), 2, 1, 1, 1) {
		t.Fatal("no reflink was made")
	}
	CheckReplica(t, Reopen(t, mem.CrashClone(1)), Chunk(2), original)

	changed := slices.Clone(original)
	changed.Write(5, []byte("changed"))
	Must(t, Write(s, Chunk(2), 1, 5, []byte("changed"), false))
	CheckReplica(t, s, Chunk(1), original)
	CheckReplica(t, s, Chunk(2), changed)
	if s.Replicas().Reflink(t.Context(), 2, 1, 1, 1) || s.Replicas().Reflink(t.Context(), 3, 1, 1, 2) {
		t.Error("a reflink replaced a replica, or took another version")
	}
}

func TestFailedReflinkLeavesTheCopyToTheCaller(t *testing.T) {
	for name, cause := range map[string]error{"unsupported": errors.ErrUnsupported, "full": syscall.ENOSPC} {
		t.Run(name, func(t *testing.T) {
			mem := disk.NewMem()
			mem.AllowReflinks()
			s, content := OpenJoined(t, DirOptions(mem, "/data")), RandomContent(10_000)
			Must(t, Write(s, Chunk(1), 1, 0, content, true))
			mem.Inject(disk.Fault{Op: disk.OpReflink, Times: 1, Err: cause})
			if s.Replicas().Reflink(t.Context(), 2, 1, 1, 1) || s.Replicas().Find(2) != nil {
				t.Fatal("a replica was made")
			}
			Must(t, s.Copy(t.Context(), 2, 1, SourceOf(s, 1)))
			CheckReplica(t, s, Chunk(2), content)
			if again := s.Replicas().Reflink(t.Context(), 3, 1, 1, 1); again != (name == "full") {
				t.Errorf("the next reflink: %v", again)
			}
		})
	}
}
