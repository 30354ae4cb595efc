package chunk

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// compactStore opens a store in a cluster at feature level 6.
func compactStore(t testing.TB, o StoreOptions) *Store {
	t.Helper()
	s := openStore(t, o)
	s.learnLevel(proto.FeatureLevel6)
	s.storeLevel()
	return s
}

// head returns the first block of a chunk's file, and whether the file has the size of format 2.
func head(t testing.TB, fsys disk.FS, path string) (block []byte, compact bool) {
	t.Helper()
	file, err := fsys.OpenFile(path, os.O_RDONLY, 0)
	must(t, err)
	defer file.Close()
	block = make([]byte, blockSize)
	_, err = file.ReadAt(block, 0)
	must(t, err)
	size, err := file.Size()
	must(t, err)
	return block, size == layout(testCapacity).compactSize()
}

func wantCompact(t testing.TB, mem *disk.Mem, n int, want bool) {
	t.Helper()
	if _, got := head(t, mem, chunkFile(n)); got != want {
		t.Fatalf("chunk %d: compact is %v, want %v", n, got, want)
	}
}

// plant replaces chunk 1's file.
func plant(t testing.TB, mem *disk.Mem, block []byte, size int64) {
	t.Helper()
	file, err := mem.OpenFile(chunkFile(1), os.O_RDWR|os.O_CREATE|os.O_TRUNC, disk.PrivateFile)
	must(t, err)
	_, err = file.WriteAt(block, 0)
	must(t, errors.Join(err, file.Truncate(size), file.Close()))
}

const goldenContent = "a small file\n"

func goldenCompact(t testing.TB) []byte {
	block, err := os.ReadFile("testdata/compact")
	must(t, err)
	return block
}

func TestCompactGolden(t *testing.T) {
	const size = 1<<20 + 8192 + 1024
	mem := disk.NewMem()
	s := compactStore(t, testOptions(mem, "/data"))
	must(t, write(s, testChunk(1), 5, 0, []byte(goldenContent), true))
	must(t, s.Close())
	if got, compact := head(t, mem, chunkFile(1)); !compact || !bytes.Equal(got, goldenCompact(t)) {
		t.Errorf("compact %v, trailer % x", compact, got[compactEntryAt:])
	}
	plant(t, mem, goldenCompact(t), size)
	if got := mustRead(t, openStoreAt(t, mem), 5); string(got) != goldenContent {
		t.Errorf("read %q", got)
	}
}

func TestSuperblockFormat2Golden(t *testing.T) {
	golden, err := os.ReadFile("testdata/superblock2")
	must(t, err)
	want := goldenSuperblock
	want.compact = true
	if got := want.encode(); !bytes.Equal(got, golden) {
		t.Errorf("encoded\n%s\nwant\n%s", got, golden)
	}
	if got, err := decodeSuperblock(golden); err != nil || got != want {
		t.Errorf("decoded %+v, %v", got, err)
	}
}

func TestSmallReplicaTakesOneBlock(t *testing.T) {
	mem := disk.NewMem()
	s := compactStore(t, testOptions(mem, "/data"))
	content := bytes.Repeat([]byte("x"), maxCompact+1)
	for n, c := range []struct {
		name   string
		blocks uint64
		make   func(n int) error
	}{
		{"written", 1, func(n int) error { return write(s, testChunk(n), 1, 0, content[:100], true) }},
		{"copied", 1, func(n int) error { return s.Copy(t.Context(), proto.ChunkID(n), 1, sourceOf(s, 0)) }},
		{"largest", 1, func(n int) error { return write(s, testChunk(n), 1, 0, content[:maxCompact], true) }},
		{"too large", 3, func(n int) error { return write(s, testChunk(n), 1, 0, content, true) }},
		{"copied, too large", 3, func(n int) error { return s.Copy(t.Context(), proto.ChunkID(n), 1, sourceOf(s, 3)) }},
		{"empty", 1, func(n int) error { return s.SetVersion(proto.ChunkID(n), 1, true) }},
		{"a synced log", 1, func(n int) (err error) {
			for off := uint64(0); off < 3*appendsOften; off++ {
				err = errors.Join(err, write(s, testChunk(n), 1, off, content[:1], true), s.Sync(testChunk(n), 1))
			}
			return err
		}},
	} {
		_, before, _ := mem.Usage("/")
		must(t, c.make(n))
		if _, after, _ := mem.Usage("/"); before-after != c.blocks*blockSize {
			t.Errorf("%s: takes %d bytes, want %d blocks", c.name, before-after, c.blocks)
		}
	}
}

// The level comes with the registration, or with a heartbeat's reply once it is raised.
func TestCompactNeedsFeatureLevel6(t *testing.T) {
	mem := disk.NewMem()
	s := openStoreAt(t, mem)
	format2 := func() bool {
		text, err := disk.ReadFile(mem, "/data/"+superblockName, superblockLimit)
		must(t, err)
		return bytes.HasPrefix(text, []byte(superblockFirst+"2\n"))
	}
	m, address := startMaster(t, "127.0.0.1:0", testCluster, 1)
	stop, _ := startAgent(t, s, address, nil, nil)
	m.synced()
	announce := func(level uint32) {
		m.send(&pb.NodeCommand{Epoch: 1, Command: &pb.NodeCommand_Acknowledge{Acknowledge: &pb.Acknowledge{FeatureLevel: level}}})
		m.order(&pb.NodeCommand{Epoch: 1, Command: &pb.NodeCommand_Query{Query: &pb.QueryReplica{Chunk: 1}}})
	}
	announce(5)
	must(t, write(s, testChunk(1), 1, 0, []byte("old"), true))
	if wantCompact(t, mem, 1, false); s.wantsCompact.Load() || format2() {
		t.Fatal("format 2 at level 5")
	}
	announce(6)
	stop() // waits for the superblocks
	if !format2() {
		t.Fatal("the superblock does not keep older chunkservers out")
	}
	must(t, s.Close())
	s = openStoreAt(t, mem)
	must(t, write(s, testChunk(2), 1, 0, []byte("new"), true))
	wantCompact(t, mem, 2, true)
	must(t, write(s, testChunk(1), 1, 3, []byte("er"), false))
	if got := mustRead(t, s, 1); string(got) != "older" {
		t.Errorf("the format 1 replica reads %q", got)
	}
}

func unpaced(int) bool { return true }

// smallRange favours the offsets at which format 2 keeps its entry and footer.
func smallRange(random *rand.Rand) (off uint64, n int) {
	end := 1 + random.IntN(maxCompact)
	switch random.IntN(12) {
	case 0:
		end = maxCompact - 2 + random.IntN(80)
	case 1:
		end = 1 + random.IntN(3*blockSize)
	case 2, 3:
		end = maxCompact
	}
	n = 1 + random.IntN(end)
	return uint64(end - n), n
}

func TestSmallReplicasAgainstModel(t *testing.T) {
	mem := disk.NewMem()
	o := testOptions(mem, "/data")
	o.OpenChunks, o.Together = 2, 1 // so that files are reopened, and indexed
	s := compactStore(t, o)
	random := rand.New(rand.NewPCG(7, 7))
	models := map[int]model{}
	for op := range 600 {
		id := op/30 + random.IntN(4)
		m, chunk := models[id], testChunk(id)
		switch off, n := smallRange(random); random.IntN(4) {
		case 0:
			must(t, s.Zero(chunk, 1, off, uint64(n), true))
			m.write(off, make([]byte, n))
		default:
			data := randomBytes(random, n)
			must(t, write(s, chunk, 1, off, data, true))
			m.write(off, data)
		}
		models[id] = m
		switch {
		case op%200 == 99:
			s.abandon()
			s = settled(t, openStore(t, o))
		case op%200 == 199:
			must(t, s.Close())
			s = openStore(t, o)
		}
		_, err := s.find(proto.ChunkID(id)).verify(make([]byte, blockSize), unpaced)
		must(t, err)
		off, n := smallRange(random)
		if got, err := read(t, s, chunk, 1, off, n); err != nil || !bytes.Equal(got, m.read(off, n)) {
			t.Fatalf("op %d: read %d at %d: %d bytes, %v", op, n, off, len(got), err)
		}
		block, compact := head(t, mem, chunkFile(id))
		if compact != (len(m) <= maxCompact) || !bytes.HasPrefix(block, m.read(0, blockSize)) {
			t.Fatalf("op %d: the file of %d bytes is wrong; compact: %v", op, len(m), compact)
		}
	}
}

// G5: the scrub finds a flipped bit anywhere in the block, and a read never returns it.
func TestCompactFlippedBits(t *testing.T) {
	for _, at := range []int64{0, 12, 13, maxCompact - 1, compactEntryAt, compactFooterAt, compactFooterAt + 8, compactFooterAt + 40, blockSize - 1} {
		mem := disk.NewMem()
		must(t, compactStore(t, testOptions(mem, "/data")).Close())
		plant(t, mem, goldenCompact(t), layout(testCapacity).compactSize())
		flip(t, mem, chunkFile(1), at)
		s := openStoreAt(t, mem)
		if got, err := read(t, s, testChunk(1), 5, 0, blockSize); err == nil && string(got) != goldenContent {
			t.Errorf("byte %d: read %q", at, got)
		}
		if _ = s.Verify(t.Context(), 1); !s.replicaState(1).Corrupt {
			t.Errorf("byte %d: not reported", at)
		}
	}
}

// A format 1 replica whose data is a valid compact file of the same chunk is never read as one.
func TestDataIsNeverTakenForAFooter(t *testing.T) {
	forged, l := goldenCompact(t), layout(testCapacity)
	for _, size := range []int64{blockSize, 2 * blockSize, l.footerAt(), l.fileSize() - 1, l.fileSize()} {
		mem := disk.NewMem()
		must(t, compactStore(t, testOptions(mem, "/data")).Close())
		plant(t, mem, forged, size) // all but the data was lost
		if st := openStoreAt(t, mem).replicaState(1); !st.Corrupt || st.Version == 5 {
			t.Errorf("size %d: %v", size, st)
		}
	}
}

func TestCompactMend(t *testing.T) {
	mem := disk.NewMem()
	s := compactStore(t, testOptions(mem, "/data"))
	content := bytes.Repeat([]byte("m"), maxCompact)
	must(t, write(s, testChunk(1), 1, 0, content, true))
	flip(t, mem, chunkFile(1), maxCompact-1)
	wantKind(t, "growth", write(s, testChunk(1), 1, 5000, []byte("x"), false), proto.DataCorrupt)
	must(t, s.Mend(t.Context(), 1, 1, []Source{newHolder(t, 1, content).source()}))
	must(t, s.Close())
	if wantCompact(t, mem, 1, true); !bytes.Equal(mustRead(t, openStoreAt(t, mem), 1), content) {
		t.Error("wrong bytes after the repair")
	}
}

func TestCompactResync(t *testing.T) {
	for name, want := range map[string][]byte{
		"shorter":         []byte("b"),
		"largest":         bytes.Repeat([]byte("b"), maxCompact),
		"longer":          bytes.Repeat([]byte("b"), 9000),
		"longer by zeros": append(bytes.Repeat([]byte("a"), 100), make([]byte, 9000)...),
		"zeros":           make([]byte, blockSize),
	} {
		t.Run(name, func(t *testing.T) {
			mem := disk.NewMem()
			s := compactStore(t, testOptions(mem, "/data"))
			must(t, write(s, testChunk(1), 1, 0, bytes.Repeat([]byte("a"), 100), true))
			must(t, s.Resync(t.Context(), 1, 2, newHolder(t, 2, want).source()))
			wantCompact(t, mem, 1, len(want) <= maxCompact)
			if got := mustRead(t, settled(t, openStoreAt(t, mem.CrashClone(1))), 2); !bytes.Equal(got, want) {
				t.Errorf("%d bytes, not those of the source", len(got))
			}
		})
	}
}

func TestCompactQuarantine(t *testing.T) {
	mem := disk.NewMem()
	s := compactStore(t, testOptions(mem, "/data"))
	must(t, write(s, testChunk(1), 3, 0, []byte(goldenContent), true))
	must(t, s.quarantine(1, 1<<63, true))
	q, ok := s.reinstatable(s.folders)[1]
	if !ok || q.state.Version != 3 || q.state.Length != uint64(len(goldenContent)) || !q.state.Unclean {
		t.Fatalf("in quarantine: %v", q.state)
	}
	must(t, s.reinstate(1, q))
	if got := mustRead(t, settled(t, s), 3); string(got) != goldenContent {
		t.Errorf("read %q", got)
	}
}

func TestCompactShortCircuitReads(t *testing.T) { // G3, G5
	s, dir, address := lendingStore(t)
	s.learnLevel(proto.FeatureLevel6)
	s.storeLevel()
	chunk, want := testChunk(1), make([]byte, 3*blockSize)
	must(t, write(s, chunk, 1, 0, want[:copy(want, "small")], true))
	r := borrow(t, address, chunk, 1)
	if r.TableAt >= r.Capacity {
		t.Errorf("an older reader would accept %+v", r.Geometry)
	}
	expect(t, "as it was lent", r, want)
	want[maxCompact-1] = 'z'
	must(t, write(s, chunk, 1, maxCompact-1, []byte("z"), false))
	expect(t, "written to", r, want)

	flip(t, disk.OS, chunkPath(t, dir), 1)
	wantKind(t, "a flipped bit", r.Read(make([]byte, 1), 0), proto.DataCorrupt)
	flip(t, disk.OS, chunkPath(t, dir), 1)

	must(t, s.SetVersion(1, 2, false))
	wantKind(t, "the old version", r.Read(make([]byte, 1), 0), proto.WrongVersion)

	r = borrow(t, address, chunk, 2)
	want[9000] = 'g'
	must(t, write(s, chunk, 2, 9000, []byte("g"), false))
	for _, off := range []int64{0, 9000} {
		wantKind(t, "the replaced file", r.Read(make([]byte, 1), off), proto.WrongVersion)
	}
	expect(t, "expanded", borrow(t, address, chunk, 2), want)
}

// FuzzCompactFile: whatever the block holds, a start answers, and what is served is in the file
// and survives an expansion.
func FuzzCompactFile(f *testing.F) {
	golden := goldenCompact(f)
	f.Add([]byte(goldenContent), golden[compactEntryAt:], false)
	f.Add([]byte{}, []byte{}, true)
	for _, length := range []int64{0, 3, maxCompact, maxCompact + 1} {
		torn := footer{flags: flagWriting, chunk: testChunk(1), version: 1, length: length, capacity: testCapacity, compact: true}
		f.Add([]byte("torn"), append(make([]byte, entrySize), torn.page()[:footerUsed]...), true)
	}
	empty := disk.NewMem()
	must(f, compactStore(f, testOptions(empty, "/data")).Close())
	f.Fuzz(func(t *testing.T, data, trailer []byte, fix bool) {
		block := make([]byte, blockSize)
		copy(block[:maxCompact], data)
		copy(block[compactEntryAt:], trailer)
		if fix { // let the fuzzer get past the checksum
			copy(block[compactFooterAt:], footerMagic)
			resum(block[compactFooterAt:])
		}
		mem := empty.CrashClone(0)
		plant(t, mem, block, layout(testCapacity).compactSize())
		s, err := OpenStore(testOptions(mem, "/data"))
		if err != nil {
			wantKind(t, "start", err, proto.NewerFormat)
			return
		}
		settleForFuzz(s)
		v := proto.Version(s.replicaState(1).Version)
		got, err := read(t, s, testChunk(1), v, 0, 2*blockSize)
		if err != nil {
			return
		}
		if !bytes.HasPrefix(block[:maxCompact], got) {
			t.Fatalf("read %d bytes that are not the file's data", len(got))
		}
		want := model(got)
		want.write(blockSize, []byte("x"))
		if write(s, testChunk(1), v, blockSize, []byte("x"), false) == nil && !bytes.Equal(mustRead(t, s, v), want) {
			t.Fatal("the expansion changed the bytes")
		}
	})
}
