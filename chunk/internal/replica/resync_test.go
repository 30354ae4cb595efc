package replica_test

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/blockhash"
	"github.com/distrifs/distrifs/internal/blockhash/crctest"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// twin is a replica in another store as a Source that counts what is fetched.
type twin struct {
	store   *store.Store
	id      int
	version proto.Version
	fetched int   // bytes
	fail    error // of the next read
	before  func()
	old     bool // it cannot hash
}

func (w *twin) Sums(context.Context) (uint64, []uint32, error) {
	return w.store.Sums(Chunk(w.id), w.version, 0, Capacity, nil)
}

func (w *twin) Hashes(_ context.Context, off uint64, n int) ([]blockhash.Hash, error) {
	if w.old {
		return nil, proto.NotSupported
	}
	data := make([]byte, n)
	n, err := w.store.Read(Chunk(w.id), w.version, off, data, make([]uint32, n/chunkfile.BlockSize))
	return blockhash.Of(data[:n]), err
}

func (w *twin) Read(_ context.Context, off uint64, dst []byte, sums []uint32) (int, error) {
	if w.before != nil {
		w.before()
	}
	if w.fail != nil {
		return 0, w.fail
	}
	n, err := w.store.Read(Chunk(w.id), w.version, off, dst, sums)
	w.fetched += n
	return n, err
}

// Only the blocks that differ are fetched, and the replica then has the source's length and bytes.
func TestResync(t *testing.T) { // G3
	for _, c := range []struct {
		name    string
		ours    func(s *store.Store)
		fetched int // bytes at most
	}{
		{"equal", func(*store.Store) {}, 0},
		{"one byte", func(s *store.Store) { Must(t, Write(s, Chunk(1), 1, 5000, []byte("!"), false)) }, chunkfile.BlockSize},
		{"longer", func(s *store.Store) {
			Must(t, Write(s, Chunk(1), 1, 150_000, bytes.Repeat([]byte("l"), 50_000), false))
		}, 0},
		{"longer within the last block", func(s *store.Store) { Must(t, Write(s, Chunk(1), 1, 100_000, []byte("l"), false)) }, 0},
		{"bytes where it has a hole", func(s *store.Store) { Must(t, Write(s, Chunk(1), 1, 40_000, []byte("no hole"), false)) }, chunkfile.BlockSize},
		{"a hole where it has bytes", func(s *store.Store) { Must(t, s.Zero(Chunk(1), 1, 0, 0, 8192, false)) }, 2 * chunkfile.BlockSize},
		{"nothing", func(s *store.Store) { Must(t, s.Delete(1, 1, 1)) }, 100_000},
	} {
		t.Run(c.name, func(t *testing.T) {
			content := bytes.Repeat([]byte("0123456789abcdef"), 6250) // 100,000 bytes
			clear(content[32_768:65_536])
			mem := disk.NewMem()
			s, other := OpenJoined(t, DirOptions(mem, "/data")), OpenJoined(t, DirOptions(disk.NewMem(), "/data"))
			for _, s := range []*store.Store{s, other} {
				Must(t, Write(s, Chunk(1), 1, 0, content, true))
				Must(t, s.Zero(Chunk(1), 1, 0, 32_768, 32_768, false))
			}
			c.ours(s)
			Must(t, other.SetVersion(1, 2, false))
			from := &twin{store: other, id: 1, version: 2}
			Must(t, s.Resync(t.Context(), 1, 2, from))
			if got := MustRead(t, s, 2); !bytes.Equal(got, content) {
				t.Errorf("%d bytes that are not the other's %d", len(got), len(content))
			}
			if from.fetched > c.fetched {
				t.Errorf("%d bytes were fetched, not %d", from.fetched, c.fetched)
			}
			s = Reopen(t, mem.CrashClone(3)) // it was durable
			if got := MustRead(t, AcceptUnclean(t, s), 2); !bytes.Equal(got, content) {
				t.Error("not there any more after a power cut")
			}
			Must(t, s.Close())
		})
	}
}

func TestResyncComparesMoreThanChecksums(t *testing.T) { // G3
	for _, old := range []bool{false, true} {
		s, other := OpenJoined(t, DirOptions(disk.NewMem(), "/data")), OpenJoined(t, DirOptions(disk.NewMem(), "/data"))
		content := crctest.Blocks('O', 200)
		Must(t, Write(s, Chunk(1), 1, 0, content, true))
		copy(content[127*chunkfile.BlockSize:], crctest.Blocks('N', 3)) // in two pieces
		Must(t, Write(other, Chunk(1), 3, 0, content, true))
		from := &twin{store: other, id: 1, version: 3, old: old}
		Must(t, s.Resync(t.Context(), 1, 3, from))
		if !bytes.Equal(MustRead(t, s, 3), content) {
			t.Errorf("old source %t: the replica kept its old blocks", old)
		}
		if !old && from.fetched != 3*chunkfile.BlockSize {
			t.Errorf("%d bytes were fetched for three blocks", from.fetched)
		}
	}
}

// A survivor may have the only good copy of a block that has rotted on its source. A replica that
// has missed writes cannot know that.
func TestResyncFromRottenSource(t *testing.T) {
	for v, want := range map[proto.Version]proto.Kind{2: proto.OK, 3: proto.DataCorrupt} {
		s, other := OpenJoined(t, DirOptions(disk.NewMem(), "/data")), OpenJoined(t, DirOptions(disk.NewMem(), "/data"))
		content := crctest.Blocks('O', 4)
		Must(t, Write(s, Chunk(1), 1, 0, content, true))
		copy(content, crctest.Blocks('N', 1))
		Must(t, Write(other, Chunk(1), v, 0, content, true))
		_, err := other.Replicas().Find(1).File().WriteAt([]byte("x"), 5000)
		Must(t, err)
		err = s.Resync(t.Context(), 1, v, &twin{store: other, id: 1, version: v})
		if proto.KindOf(err) != want || err == nil && !bytes.Equal(MustRead(t, s, v), content) {
			t.Errorf("version %d: %v; want %v and the source's intact bytes", v, err, want)
		}
	}
}

// Once a resync has begun, no write of an older version gets in, even if the resync fails. While it
// runs, no reader sees a mixture (L8).
func TestResyncFences(t *testing.T) {
	s, other := OpenJoined(t, DirOptions(disk.NewMem(), "/data")), OpenJoined(t, DirOptions(disk.NewMem(), "/data"))
	Must(t, Write(s, Chunk(1), 1, 0, []byte("ours"), true))
	Must(t, Write(other, Chunk(1), 2, 0, []byte("theirs"), true))
	from := &twin{store: other, id: 1, version: 2, fail: errors.New("the network is down")}
	from.before = func() {
		WantKind(t, "write during it", Write(s, Chunk(1), 1, 0, []byte("late"), false), proto.WrongVersion)
		_, err := Read(t, s, Chunk(1), 1, 0, 4)
		WantKind(t, "read during it", err, proto.WrongVersion)
		_, err = Read(t, s, Chunk(1), 2, 0, 4)
		WantKind(t, "read of the new version during it", err, proto.WrongVersion)
	}
	if err := s.Resync(t.Context(), 1, 2, from); err == nil {
		t.Error("it did not fail")
	}
	WantKind(t, "write after it", Write(s, Chunk(1), 1, 0, []byte("late"), false), proto.WrongVersion)
	WantKind(t, "an order that was overtaken", s.SetVersion(1, 1, false), proto.WrongVersion)
	if st := s.Replicas().State(1); st.Version != 1 || st.Unclean {
		t.Errorf("it counts as %v", st)
	}
	Must(t, s.SetVersion(1, 3, false)) // the master has moved on
	if got := MustRead(t, s, 3); string(got) != "ours" {
		t.Errorf("%q", got)
	}
	Must(t, s.Resync(t.Context(), 1, 3, from))
	WantKind(t, "resync to an older version", s.Resync(t.Context(), 1, 2, from), proto.WrongVersion) // L1
}

// A corrupt replica is not used as the base of a resync.
func TestResyncReplacesCorruptReplicas(t *testing.T) { // L13
	mem := disk.NewMem()
	s, other := OpenJoined(t, DirOptions(mem, "/data")), OpenJoined(t, DirOptions(disk.NewMem(), "/data"))
	content := bytes.Repeat([]byte("c"), 20_000)
	for _, s := range []*store.Store{s, other} {
		Must(t, Write(s, Chunk(1), 1, 0, content, true))
	}
	r := s.Replicas().Find(1)
	_, err := r.File().WriteAt([]byte("x"), 5000)
	Must(t, err)
	_, err = Read(t, s, Chunk(1), 1, 0, 20_000)
	WantKind(t, "read", err, proto.DataCorrupt)
	Must(t, other.SetVersion(1, 2, false))
	Must(t, s.Resync(t.Context(), 1, 2, &twin{store: other, id: 1, version: 2}))
	if got := MustRead(t, s, 2); !bytes.Equal(got, content) || s.Replicas().State(1).Corrupt {
		t.Errorf("%d bytes, %v", len(got), s.Replicas().State(1))
	}
}

// After a power loss at any point of a resync, the data that both replicas had synced is there.
func TestResyncInterrupted(t *testing.T) { // G1
	common := bytes.Repeat([]byte("="), 60_000)
	for seed := range uint64(30) {
		random := rand.New(rand.NewPCG(seed, 1))
		mem := disk.NewMem()
		s, other := OpenJoined(t, DirOptions(mem, "/data")), OpenJoined(t, DirOptions(disk.NewMem(), "/data"))
		for i, s := range []*store.Store{s, other} {
			Must(t, Write(s, Chunk(1), 1, 0, common, true))
			Must(t, s.Sync(Chunk(1), 1))
			Must(t, Write(s, Chunk(1), 1, 20_000, bytes.Repeat([]byte{byte('a' + i)}, 10_000), false))
		}
		Must(t, other.SetVersion(1, 2, false))
		var clone *disk.Mem
		calls, at := 0, 1+random.IntN(16)
		mem.SetHook(func(disk.Op, string) error {
			if calls++; calls == at {
				clone = mem.CrashClone(seed)
			}
			return nil
		})
		Must(t, s.Resync(t.Context(), 1, 2, &twin{store: other, id: 1, version: 2}))
		mem.SetHook(nil)
		if clone == nil {
			continue
		}
		after := Reopen(t, clone)
		v := proto.Version(after.Replicas().State(1).Version)
		got := MustRead(t, AcceptUnclean(t, after), v)
		for i, c := range got {
			within := i >= 20_000/chunkfile.BlockSize*chunkfile.BlockSize && i < 32_768
			if c != '=' && !(within && (c == 'a' || c == 'b')) {
				t.Fatalf("operation %d seed %d: byte %d is %q", at, seed, i, c)
			}
		}
		Must(t, after.Resync(t.Context(), 1, 2, &twin{store: other, id: 1, version: 2}))
		if !bytes.Equal(MustRead(t, after, 2), MustRead(t, other, 2)) {
			t.Errorf("operation %d seed %d: not equal in the end", at, seed)
		}
	}
}
