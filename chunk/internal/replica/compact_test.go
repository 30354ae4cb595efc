package replica_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// plant replaces chunk 1's file.
func plant(t testing.TB, mem *disk.Mem, block []byte, size int64) {
	t.Helper()
	file, err := mem.OpenFile(ChunkFile(1), os.O_RDWR|os.O_CREATE|os.O_TRUNC, disk.PrivateFile)
	Must(t, err)
	_, err = file.WriteAt(block, 0)
	Must(t, errors.Join(err, file.Truncate(size), file.Close()))
}

const goldenContent = "a small file\n"

func goldenCompact(t testing.TB) []byte {
	block, err := os.ReadFile("testdata/compact")
	Must(t, err)
	return block
}

func TestCompactGolden(t *testing.T) {
	const size = 1<<20 + 8192 + 1024
	mem := disk.NewMem()
	s := CompactStore(t, DirOptions(mem, "/data"))
	Must(t, Write(s, Chunk(1), 5, 0, []byte(goldenContent), true))
	Must(t, s.Close())
	if got, compact := FirstBlock(t, mem, ChunkFile(1)); !compact || !bytes.Equal(got, goldenCompact(t)) {
		t.Errorf("compact %v, trailer % x", compact, got[chunkfile.CompactEntryAt:])
	}
	plant(t, mem, goldenCompact(t), size)
	if got := MustRead(t, Reopen(t, mem), 5); string(got) != goldenContent {
		t.Errorf("read %q", got)
	}
}

func TestSmallReplicaTakesOneBlock(t *testing.T) {
	mem := disk.NewMem()
	s := CompactStore(t, DirOptions(mem, "/data"))
	content := bytes.Repeat([]byte("x"), chunkfile.MaxCompact+1)
	for n, c := range []struct {
		name   string
		blocks uint64
		make   func(n int) error
	}{
		{"written", 1, func(n int) error { return Write(s, Chunk(n), 1, 0, content[:100], true) }},
		{"copied", 1, func(n int) error { return s.Copy(t.Context(), proto.ChunkID(n), 1, SourceOf(s, 0)) }},
		{"largest", 1, func(n int) error { return Write(s, Chunk(n), 1, 0, content[:chunkfile.MaxCompact], true) }},
		{"too large", 3, func(n int) error { return Write(s, Chunk(n), 1, 0, content, true) }},
		{"copied, too large", 3, func(n int) error { return s.Copy(t.Context(), proto.ChunkID(n), 1, SourceOf(s, 3)) }},
		{"empty", 1, func(n int) error { return s.SetVersion(proto.ChunkID(n), 1, true) }},
		{"a synced log", 1, func(n int) (err error) {
			for off := uint64(0); off < 3*replica.AppendStreak; off++ {
				err = errors.Join(err, Write(s, Chunk(n), 1, off, content[:1], true), s.Sync(Chunk(n), 1))
			}
			return err
		}},
	} {
		_, before, _ := mem.Usage("/")
		Must(t, c.make(n))
		if _, after, _ := mem.Usage("/"); before-after != c.blocks*chunkfile.BlockSize {
			t.Errorf("%s: takes %d bytes, want %d blocks", c.name, before-after, c.blocks)
		}
	}
}

func unpaced(int) bool { return true }

// smallRange favours the offsets at which format 2 keeps its entry and footer.
func smallRange(random *rand.Rand) (off uint64, n int) {
	end := 1 + random.IntN(chunkfile.MaxCompact)
	switch random.IntN(12) {
	case 0:
		end = chunkfile.MaxCompact - 2 + random.IntN(80)
	case 1:
		end = 1 + random.IntN(3*chunkfile.BlockSize)
	case 2, 3:
		end = chunkfile.MaxCompact
	}
	n = 1 + random.IntN(end)
	return uint64(end - n), n
}

func TestSmallReplicasAgainstModel(t *testing.T) {
	mem := disk.NewMem()
	o := DirOptions(mem, "/data")
	o.OpenChunks, o.Together = 2, 1 // so that files are reopened, and indexed
	s := CompactStore(t, o)
	random := rand.New(rand.NewPCG(7, 7))
	models := map[int]Model{}
	for op := range 600 {
		id := op/30 + random.IntN(4)
		m, chunk := models[id], Chunk(id)
		switch off, n := smallRange(random); random.IntN(4) {
		case 0:
			Must(t, s.Zero(chunk, 1, 0, off, uint64(n), true))
			m.Write(off, make([]byte, n))
		default:
			data := RandomBytes(random, n)
			Must(t, Write(s, chunk, 1, off, data, true))
			m.Write(off, data)
		}
		models[id] = m
		switch {
		case op%200 == 99:
			Abandon(s)
			s = AcceptUnclean(t, OpenJoined(t, o))
		case op%200 == 199:
			Must(t, s.Close())
			s = OpenJoined(t, o)
		}
		_, err := s.Replicas().Find(proto.ChunkID(id)).Verify(make([]byte, chunkfile.BlockSize), unpaced)
		Must(t, err)
		off, n := smallRange(random)
		if got, err := Read(t, s, chunk, 1, off, n); err != nil || !bytes.Equal(got, m.Read(off, n)) {
			t.Fatalf("op %d: read %d at %d: %d bytes, %v", op, n, off, len(got), err)
		}
		block, compact := FirstBlock(t, mem, ChunkFile(id))
		if compact != (len(m) <= chunkfile.MaxCompact) || !bytes.HasPrefix(block, m.Read(0, chunkfile.BlockSize)) {
			t.Fatalf("op %d: the file of %d bytes is wrong; compact: %v", op, len(m), compact)
		}
	}
}

// G5: the scrub finds a flipped bit anywhere in the block, and a read never returns it.
func TestCompactFlippedBits(t *testing.T) {
	for _, at := range []int64{0, 12, 13, chunkfile.MaxCompact - 1, chunkfile.CompactEntryAt, chunkfile.CompactFooterAt, chunkfile.CompactFooterAt + 8, chunkfile.CompactFooterAt + 40, chunkfile.BlockSize - 1} {
		mem := disk.NewMem()
		Must(t, CompactStore(t, DirOptions(mem, "/data")).Close())
		plant(t, mem, goldenCompact(t), chunkfile.Layout(Capacity).CompactSize(1))
		Flip(t, mem, ChunkFile(1), at)
		s := Reopen(t, mem)
		if got, err := Read(t, s, Chunk(1), 5, 0, chunkfile.BlockSize); err == nil && string(got) != goldenContent {
			t.Errorf("byte %d: read %q", at, got)
		}
		if _ = s.Verify(t.Context(), 1); !s.Replicas().State(1).Corrupt {
			t.Errorf("byte %d: not reported", at)
		}
	}
}

// A format 1 replica whose data is a valid compact file of the same chunk is never read as one.
func TestDataIsNeverTakenForAFooter(t *testing.T) {
	forged, l := goldenCompact(t), chunkfile.Layout(Capacity)
	for _, size := range []int64{chunkfile.BlockSize, 2 * chunkfile.BlockSize, l.FooterAt(), l.FileSize() - 1, l.FileSize()} {
		mem := disk.NewMem()
		Must(t, CompactStore(t, DirOptions(mem, "/data")).Close())
		plant(t, mem, forged, size) // all but the data was lost
		if st := Reopen(t, mem).Replicas().State(1); !st.Corrupt || st.Version == 5 {
			t.Errorf("size %d: %v", size, st)
		}
	}
}

func TestCompactMend(t *testing.T) {
	mem := disk.NewMem()
	s := CompactStore(t, DirOptions(mem, "/data"))
	content := bytes.Repeat([]byte("m"), chunkfile.MaxCompact)
	Must(t, Write(s, Chunk(1), 1, 0, content, true))
	Flip(t, mem, ChunkFile(1), chunkfile.MaxCompact-1)
	WantKind(t, "growth", Write(s, Chunk(1), 1, 5000, []byte("x"), false), proto.DataCorrupt)
	Must(t, s.Repair(t.Context(), 1, 1, []replica.Source{newHolder(t, 1, content).source()}))
	Must(t, s.Close())
	if WantCompact(t, mem, 1, true); !bytes.Equal(MustRead(t, Reopen(t, mem), 1), content) {
		t.Error("wrong bytes after the repair")
	}
}

func TestCompactResync(t *testing.T) {
	for name, want := range map[string][]byte{
		"shorter":         []byte("b"),
		"largest":         bytes.Repeat([]byte("b"), chunkfile.MaxCompact),
		"longer":          bytes.Repeat([]byte("b"), 9000),
		"longer by zeros": append(bytes.Repeat([]byte("a"), 100), make([]byte, 9000)...),
		"zeros":           make([]byte, chunkfile.BlockSize),
	} {
		t.Run(name, func(t *testing.T) {
			mem := disk.NewMem()
			s := CompactStore(t, DirOptions(mem, "/data"))
			Must(t, Write(s, Chunk(1), 1, 0, bytes.Repeat([]byte("a"), 100), true))
			Must(t, s.Resync(t.Context(), 1, 2, newHolder(t, 2, want).source()))
			WantCompact(t, mem, 1, len(want) <= chunkfile.MaxCompact)
			if got := MustRead(t, AcceptUnclean(t, Reopen(t, mem.CrashClone(1))), 2); !bytes.Equal(got, want) {
				t.Errorf("%d bytes, not those of the source", len(got))
			}
		})
	}
}

func TestCompactQuarantine(t *testing.T) {
	mem := disk.NewMem()
	s := CompactStore(t, DirOptions(mem, "/data"))
	Must(t, Write(s, Chunk(1), 3, 0, []byte(goldenContent), true))
	Must(t, s.Replicas().Quarantine(1, 1<<63, true))
	q, ok := s.Replicas().Reinstatable(s.Volumes())[1]
	if !ok || q.State.Version != 3 || q.State.Length != uint64(len(goldenContent)) || !q.State.Unclean {
		t.Fatalf("in quarantine: %v", q.State)
	}
	Must(t, s.Replicas().Reinstate(1, q))
	if got := MustRead(t, AcceptUnclean(t, s), 3); string(got) != goldenContent {
		t.Errorf("read %q", got)
	}
}

func TestCompactShortCircuitReads(t *testing.T) { // G3, G5
	s, dir, address := ShortCircuitStore(t)
	AllowOneBlock(t, s)
	chunk, want := Chunk(1), make([]byte, 3*chunkfile.BlockSize)
	Must(t, Write(s, chunk, 1, 0, want[:copy(want, "small")], true))
	r := borrow(t, address, chunk, 1)
	if r.TableAt >= r.Capacity {
		t.Errorf("an older reader would accept %+v", r.Geometry)
	}
	expect(t, "as it was lent", r, want)
	want[chunkfile.MaxCompact-1] = 'z'
	Must(t, Write(s, chunk, 1, chunkfile.MaxCompact-1, []byte("z"), false))
	expect(t, "written to", r, want)

	Flip(t, disk.OS, OnlyChunkFile(t, dir), 1)
	WantKind(t, "a flipped bit", r.Read(make([]byte, 1), 0), proto.DataCorrupt)
	Flip(t, disk.OS, OnlyChunkFile(t, dir), 1)

	Must(t, s.SetVersion(1, 2, false))
	WantKind(t, "the old version", r.Read(make([]byte, 1), 0), proto.WrongVersion)

	r = borrow(t, address, chunk, 2)
	want[9000] = 'g'
	Must(t, Write(s, chunk, 2, 9000, []byte("g"), false))
	for _, off := range []int64{0, 9000} {
		WantKind(t, "the replaced file", r.Read(make([]byte, 1), off), proto.WrongVersion)
	}
	expect(t, "expanded", borrow(t, address, chunk, 2), want)
}

// FuzzCompactFile: whatever the block holds, a start answers, and what is served is in the file
// and survives an expansion.
func FuzzCompactFile(f *testing.F) {
	golden := goldenCompact(f)
	f.Add([]byte(goldenContent), golden[chunkfile.CompactEntryAt:], false)
	f.Add([]byte{}, []byte{}, true)
	for _, length := range []int64{0, 3, chunkfile.MaxCompact, chunkfile.MaxCompact + 1} {
		torn := chunkfile.Footer{Flags: chunkfile.FlagWriting, Chunk: Chunk(1), Version: 1, Length: length, Capacity: Capacity, Compact: 1}
		f.Add([]byte("torn"), append(make([]byte, chunkfile.EntrySize), FooterPage(torn)[:chunkfile.FooterUsed]...), true)
	}
	empty := disk.NewMem()
	Must(f, CompactStore(f, DirOptions(empty, "/data")).Close())
	f.Fuzz(func(t *testing.T, data, trailer []byte, fix bool) {
		block := make([]byte, chunkfile.BlockSize)
		copy(block[:chunkfile.MaxCompact], data)
		copy(block[chunkfile.CompactEntryAt:], trailer)
		if fix { // let the fuzzer get past the checksum
			copy(block[chunkfile.CompactFooterAt:], chunkfile.FooterMagic)
			Resum(block[chunkfile.CompactFooterAt:])
		}
		mem := empty.CrashClone(0)
		plant(t, mem, block, chunkfile.Layout(Capacity).CompactSize(1))
		s, err := store.Open(DirOptions(mem, "/data"))
		if err != nil {
			WantKind(t, "start", err, proto.NewerFormat)
			return
		}
		settleForFuzz(s)
		v := proto.Version(s.Replicas().State(1).Version)
		got, err := Read(t, s, Chunk(1), v, 0, 2*chunkfile.BlockSize)
		if err != nil {
			return
		}
		if !bytes.HasPrefix(block[:chunkfile.MaxCompact], got) {
			t.Fatalf("read %d bytes that are not the file's data", len(got))
		}
		want := Model(got)
		want.Write(chunkfile.BlockSize, []byte("x"))
		if Write(s, Chunk(1), v, chunkfile.BlockSize, []byte("x"), false) == nil && !bytes.Equal(MustRead(t, s, v), want) {
			t.Fatal("the expansion changed the bytes")
		}
	})
}
