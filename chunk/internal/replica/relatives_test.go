package replica_test

import (
	"context"
	"encoding/binary"
	"hash/crc32"
	"os"
	"slices"
	"syscall"
	"testing"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/chunk/internal/transfer"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

const relativeBlocks = 32

// withChanged changes some blocks of the same content. All blocks end with their own CRC, and so
// have one checksum.
func withChanged(changed ...int) []byte {
	data := RandomContent(relativeBlocks * chunkfile.BlockSize)
	for i := range relativeBlocks {
		block := data[i*chunkfile.BlockSize:][:chunkfile.BlockSize-4]
		if slices.Contains(changed, i) {
			block[0]++
		}
		binary.LittleEndian.AppendUint32(block, crc32.Checksum(block, chunkfile.Castagnoli))
	}
	return data
}

// copyBeside copies content to a chunk, and returns how many of its blocks are then shared.
func copyBeside(t *testing.T, s *store.Store, fsys disk.FS, id int, content []byte, relatives ...uint64) int64 {
	t.Helper()
	source := OpenJoined(t, DirOptions(disk.NewMem(), "/data"))
	Must(t, Write(source, Chunk(id), 1, 0, content, true))
	Must(t, s.Copy(replica.WithRelatives(t.Context(), relatives), proto.ChunkID(id), 1, SourceOf(source, id)))
	CheckReplica(t, s, Chunk(id), content)
	file, err := fsys.OpenFile(s.Replicas().Find(proto.ChunkID(id)).Locate().Path, os.O_RDONLY, 0)
	Must(t, err)
	defer file.Close()
	shared, err := disk.SharedBytes(file, Capacity)
	Must(t, err)
	return shared / chunkfile.BlockSize
}

func TestCopySharesOnlyEqualBlocks(t *testing.T) {
	mem := disk.NewMem()
	mem.AllowReflinks()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	copyBeside(t, s, mem, 1, withChanged(3, 9, 20))
	copyBeside(t, s, mem, 3, withChanged(4, 20))
	if shared := copyBeside(t, s, mem, 2, withChanged(), 1, 3); shared != relativeBlocks-1 {
		t.Errorf("%d of %d blocks are shared, and only one is new", shared, relativeBlocks)
	}
	CheckReplica(t, Reopen(t, mem.CrashClone(1)), Chunk(2), withChanged())
	Must(t, Write(s, Chunk(1), 1, 0, []byte("written later"), false))
	CheckReplica(t, s, Chunk(2), withChanged())

	Must(t, s.Reserve(3, 1, blockset.Of(blockset.Run{End: relativeBlocks}), false, true))
	if shared := copyBeside(t, s, mem, 4, withChanged(4, 20), 3, 99); shared != 0 {
		t.Errorf("%d blocks are shared with a reservation", shared)
	}
	mem.Inject(disk.Fault{Op: disk.OpReflink, Times: 1, Err: syscall.ENOSPC})
	if shared := copyBeside(t, s, mem, 5, withChanged(), 2); shared != 0 {
		t.Errorf("%d blocks are shared although that failed", shared)
	}
}

func TestCopySharesBlocksOfAnySize(t *testing.T) {
	for _, blocks := range []int64{1, 2, 4, 16} {
		mem := disk.NewMem()
		mem.SetBlockSize(blocks * chunkfile.BlockSize)
		mem.AllowReflinks()
		s := OpenJoined(t, DirOptions(mem, "/data"))
		content := RandomContent((relativeBlocks-1)*chunkfile.BlockSize - 100)
		copyBeside(t, s, mem, 1, content)
		content[chunkfile.BlockSize]++
		if got, want := copyBeside(t, s, mem, 2, content, 1), relativeBlocks-1-blocks; got != want {
			t.Errorf("with blocks of %d KiB, %d pages are shared, want %d", 4*blocks, got, want)
		}
	}
}

// Only healthy replicas that are confirmed to have the same writes are spared the comparison.
func TestResyncTrustsChecksumsOnlyIfQuiescent(t *testing.T) {
	for _, state := range []string{"quiescent", "writing", "broken", "unclean", "other checksum"} {
		s, source := OpenJoined(t, DirOptions(disk.NewMem(), "/data")), OpenJoined(t, DirOptions(disk.NewMem(), "/data"))
		want := withChanged()
		Must(t, Write(source, Chunk(1), 2, 0, want, true))
		Must(t, Write(s, Chunk(1), 1, 0, withChanged(5), true))
		switch state {
		case "quiescent":
			want = withChanged(5)
		case "broken":
			s.NoteBroken(Chunk(1), 1)
		case "unclean":
			Must(t, s.AdoptUnclean(1, 1))
		case "other checksum":
			Must(t, Write(s, Chunk(1), 1, 0, []byte("other"), false))
		}
		ctx := replica.WithQuiescence(t.Context(), func(context.Context) bool { return state != "writing" })
		Must(t, s.Resync(ctx, 1, 2, transfer.LocalSource(source, Chunk(1), 2)))
		got := make([]byte, len(want))
		if _, err := s.Read(Chunk(1), 2, 0, got, make([]uint32, relativeBlocks)); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: wrong content, error %v", state, err)
		}
	}
}

func TestRelativesStayOnOneDisk(t *testing.T) {
	disks := NewTwoDisks(8<<20, 8<<20)
	disks.A.AllowReflinks()
	disks.B.AllowReflinks()
	s := OpenJoined(t, DirOptions(disks, "/a", "/b"))
	copyBeside(t, s, disks, 1, withChanged())
	for id := 2; id < 10; id++ {
		if shared := copyBeside(t, s, disks, id, withChanged(id), uint64(id-1)); shared < relativeBlocks-2 {
			t.Fatalf("chunk %d shares %d blocks", id, shared)
		}
	}
	Must(t, s.Replicas().SyncIdle(0, 1))
	Must(t, s.BalanceDisks(t.Context(), 0))
	if moved := s.Replicas().Stats().Moved; moved > 0 {
		t.Errorf("%d replicas were moved away from those that they share blocks with", moved)
	}
}
