package replica_test

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/internal/blockhash"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// sliced reads pieces of content, and counts the reads in progress.
type sliced struct {
	content []byte
	active  atomic.Int32
	most    atomic.Int32
	read    func(off uint64, dst []byte) error // called for each read; may be nil
}

func (s *sliced) Read(_ context.Context, off uint64, dst []byte, sums []uint32) (int, error) {
	s.most.Store(max(s.most.Load(), s.active.Add(1)))
	defer s.active.Add(-1)
	n := copy(dst, s.content[min(off, uint64(len(s.content))):])
	copy(sums, SumsOf(0, dst[:n]))
	if s.read == nil {
		return n, nil
	}
	return n, s.read(off, dst[:n])
}

func TestCopyInPieces(t *testing.T) {
	content := RandomBytes(rand.New(rand.NewPCG(1, 1)), Capacity)
	clear(content[replica.CopyPiece-3*chunkfile.BlockSize : replica.CopyPiece+2*chunkfile.BlockSize]) // a hole over the border
	for _, length := range []int{0, 1, replica.CopyPiece - 1, replica.CopyPiece, replica.CopyPiece + 1, Capacity - 1, Capacity} {
		s := OpenJoined(t, DirOptions(disk.NewMem(), "/data"))
		source := &sliced{content: content[:length]}
		Must(t, s.Copy(t.Context(), 1, 1, source.Read))
		if got, err := Read(t, s, Chunk(1), 1, 0, Capacity); err != nil || !bytes.Equal(got, content[:length]) {
			t.Errorf("%d bytes: the copy has %d, %v", length, len(got), err)
		}
		if source.most.Load() != 1 {
			t.Errorf("%d reads of the source at a time", source.most.Load())
		}
	}
}

// A failed copy leaves no read of the source in progress, and no file.
func TestCopyFailsInTheMiddle(t *testing.T) {
	for name, c := range map[string]struct {
		read, write error
		kind        proto.Kind
	}{
		"read":  {read: proto.E(proto.Unavailable, "read", "", "gone"), kind: proto.Unavailable},
		"write": {write: syscall.ENOSPC, kind: proto.NoSpace},
	} {
		t.Run(name, func(t *testing.T) {
			mem := disk.NewMem()
			s := OpenJoined(t, DirOptions(mem, "/data"))
			source := &sliced{content: RandomBytes(rand.New(rand.NewPCG(2, 2)), Capacity)}
			source.read = func(off uint64, _ []byte) error {
				if off == 0 {
					return nil
				}
				return c.read
			}
			if c.write != nil {
				t.Cleanup(mem.Inject(disk.Fault{Op: disk.OpWrite, Err: c.write}))
			}
			WantKind(t, "copy", s.Copy(t.Context(), 1, 1, source.Read), c.kind)
			if n := source.active.Load(); n != 0 {
				t.Errorf("%d reads are under way", n)
			}
			if left := TempFiles(t, mem, "/data"); len(left) > 0 || s.Replicas().Find(1) != nil {
				t.Errorf("drafts are left: %q", left)
			}
		})
	}
}

// G5: a byte that changes between its verification and the disk is detected, because the checksum
// that came with it goes into the table.
func TestBytesChangedOnTheirWayIntoACopy(t *testing.T) {
	content := RandomBytes(rand.New(rand.NewPCG(3, 3)), Capacity)
	source := &sliced{content: content, read: func(off uint64, dst []byte) error {
		if off > 0 {
			dst[5*chunkfile.BlockSize]++
		}
		return nil
	}}
	s := OpenJoined(t, DirOptions(disk.NewMem(), "/data"))
	Must(t, s.Copy(t.Context(), 1, 1, source.Read))
	_, err := Read(t, s, Chunk(1), 1, replica.CopyPiece+5*chunkfile.BlockSize, chunkfile.BlockSize)
	WantKind(t, "copied", err, proto.DataCorrupt)

	Must(t, Write(s, Chunk(2), 1, 0, content[:10], true))
	Must(t, s.Resync(t.Context(), 2, 2, resyncSource{source, SumsOf(0, content)}))
	_, err = Read(t, s, Chunk(2), 2, replica.CopyPiece+5*chunkfile.BlockSize, chunkfile.BlockSize)
	WantKind(t, "made equal", err, proto.DataCorrupt)
}

type resyncSource struct {
	*sliced
	sums []uint32
}

func (r resyncSource) Hashes(context.Context, uint64, int) ([]blockhash.Hash, error) {
	return nil, proto.NotSupported
}

func (r resyncSource) Sums(context.Context) (uint64, []uint32, error) {
	return uint64(len(r.content)), r.sums, nil
}

func TestCopy(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	content := bytes.Repeat([]byte("0123456789abcdef"), 30_000)
	clear(content[50_000:300_000])
	Must(t, Write(s, Chunk(1), 3, 0, content[:480_000-5], true))
	Must(t, Write(s, Chunk(2), 2, 0, []byte("stale"), true))
	for name, target := range map[string]int{"absent": 3, "stale": 2} {
		Must(t, s.Copy(t.Context(), proto.ChunkID(target), 3, SourceOf(s, 1)))
		got, err := Read(t, s, Chunk(target), 3, 0, Capacity)
		if err != nil || !bytes.Equal(got, content[:480_000-5]) {
			t.Errorf("%s: copy has %d bytes, %v", name, len(got), err)
		}
		clone := Reopen(t, mem.CrashClone(uint64(target))) // durable when it returns
		if got, err := Read(t, clone, Chunk(target), 3, 0, Capacity); err != nil || !bytes.Equal(got, content[:480_000-5]) {
			t.Errorf("%s: after a crash the copy has %d bytes, %v", name, len(got), err)
		}
	}
	calls := 0
	Must(t, s.Copy(t.Context(), 3, 3, func(context.Context, uint64, []byte, []uint32) (int, error) { calls++; return 0, nil }))
	if calls != 0 {
		t.Error("a good replica of the version was copied again")
	}
	broken := errors.New("source is gone")
	err := s.Copy(t.Context(), 2, 4, func(context.Context, uint64, []byte, []uint32) (int, error) { return 0, broken })
	if !errors.Is(err, broken) {
		t.Errorf("failed source: %v", err)
	}
	if got, err := Read(t, s, Chunk(2), 3, 0, 5); err != nil || string(got) != "01234" {
		t.Errorf("after a failed copy the replica has %q, %v", got, err)
	}
	if left := TempFiles(t, mem, "/data"); len(left) > 0 {
		t.Errorf("drafts are left: %q", left)
	}
	Must(t, s.Close())
}

func TestCopyHealsCorruptReplica(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	Must(t, Write(s, Chunk(1), 1, 0, []byte("good"), true))
	Must(t, Write(s, Chunk(2), 1, 0, []byte("good"), true))
	Flip(t, mem, ChunkFile(2), 1)
	_, err := Read(t, s, Chunk(2), 1, 0, 4)
	WantKind(t, "flipped", err, proto.DataCorrupt)
	if !s.Replicas().State(2).Corrupt {
		t.Error("not reported as corrupt")
	}
	Must(t, s.Copy(t.Context(), 2, 1, SourceOf(s, 1)))
	if got, err := Read(t, s, Chunk(2), 1, 0, 4); err != nil || string(got) != "good" || s.Replicas().State(2).Corrupt {
		t.Errorf("after the copy: %q, %v, %v", got, err, s.Replicas().State(2))
	}
}
