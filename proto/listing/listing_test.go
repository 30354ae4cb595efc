package listing

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/proto/pb"
)

// some gives values that often repeat, as those of files do.
func some(rnd *rand.Rand) uint64 { return []uint64{0, 0, 0, 7, 7, rnd.Uint64()}[rnd.IntN(6)] }

func randomEntry(rnd *rand.Rand, i int, attrs bool) Entry {
	e := Entry{Name: fmt.Appendf(nil, "%0*d", rnd.IntN(20), i), Inode: some(rnd), Type: uint32(some(rnd)), Cookie: some(rnd)}
	if attrs && rnd.IntN(8) > 0 {
		u32 := func() uint32 { return uint32(some(rnd)) }
		e.Attr = &pb.Attr{
			Inode: e.Inode, Mode: u32(), Nlink: u32(), Uid: u32(), Gid: u32(), Rdev: u32(), Size: some(rnd), Blocks: some(rnd), UsedBlocks: some(rnd),
			AtimeSec: int64(some(rnd)), AtimeNsec: u32(), MtimeSec: int64(some(rnd)), MtimeNsec: u32(),
			CtimeSec: int64(some(rnd)), CtimeNsec: u32(), BtimeSec: int64(some(rnd)), BtimeNsec: u32(),
			Change: some(rnd), Plain: rnd.IntN(2) > 0,
		}
		e.First = First{Chunk: some(rnd), Version: some(rnd), Shared: rnd.IntN(2) > 0, Chain: u32()}
	}
	return e
}

func sent(t testing.TB, e *pb.Entries) *pb.Entries {
	t.Helper()
	bytes, err := proto.Marshal(e)
	if err != nil {
		t.Fatal(err)
	}
	received := &pb.Entries{}
	if err := proto.Unmarshal(bytes, received); err != nil {
		t.Fatal(err)
	}
	return received
}

// What was put in comes out, in any mixture of values that repeat and do not.
func TestEntriesComeBack(t *testing.T) {
	for seed := range uint64(300) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		entries := &pb.Entries{Attrs: seed%3 > 0}
		want := make([]Entry, rnd.IntN(30))
		for i := range want {
			want[i] = randomEntry(rnd, i, entries.Attrs)
			Add(entries, &want[i])
		}
		r, err := Read(sent(t, entries))
		if err != nil {
			t.Fatal(err)
		}
		var got Entry
		for i := range want {
			if !r.Next(&got) {
				t.Fatalf("seed %d: %d entries, want %d", seed, i, len(want))
			}
			if !proto.Equal(got.Attr, want[i].Attr) || string(got.Name) != string(want[i].Name) {
				t.Fatalf("seed %d: %+v, want %+v", seed, got, want[i])
			}
			got.Attr, got.Name = want[i].Attr, want[i].Name
			if !reflect.DeepEqual(got, want[i]) {
				t.Fatalf("seed %d: %+v, want %+v", seed, got, want[i])
			}
		}
		if r.Next(&got) {
			t.Fatalf("seed %d: an entry too many: %+v", seed, got)
		}
	}
}

// Files of one owner, made together, take their names, inodes and cookies, and little else.
func TestValuesThatRepeatTakeNoRoom(t *testing.T) {
	const count = 1000
	entries := &pb.Entries{Attrs: true}
	for i := range uint64(count) {
		Add(entries, &Entry{Name: []byte("name"), Inode: i, Type: 8, Cookie: i, Attr: &pb.Attr{Mode: 0o100644, Nlink: 1, Uid: 1000, Gid: 1000, MtimeSec: 1 << 30}})
	}
	if size := proto.Size(entries); size > 9*count {
		t.Errorf("%d bytes an entry", size/count)
	}
}

func TestWithhold(t *testing.T) {
	entries := &pb.Entries{Attrs: true}
	for i := range uint64(6) {
		e := Entry{Name: []byte{'a' + byte(i)}, Inode: 10 + i, Attr: &pb.Attr{Inode: 10 + i}}
		if i == 2 {
			e.Attr = nil
		}
		Add(entries, &e)
	}
	Withhold(entries, func(inode uint64, known bool) bool {
		if known == (inode == 12) {
			t.Errorf("inode %d is known: %v", inode, known)
		}
		return known && inode != 14
	})
	if want := []uint32{2, 4}; !reflect.DeepEqual(entries.Untold, want) {
		t.Errorf("untold %v, want %v", entries.Untold, want)
	}
}

// A listing that makes no sense is refused as a whole: no names are made up.
func FuzzRead(f *testing.F) {
	good := &pb.Entries{Attrs: true}
	for i := range 3 {
		e := randomEntry(rand.New(rand.NewPCG(uint64(i), 1)), i, true)
		Add(good, &e)
	}
	seed, err := proto.Marshal(good)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(seed)
	for _, bad := range []*pb.Entries{
		{Count: 2, Names: []byte("abc"), NameBytes: []uint32{2}},
		{Count: 1, Names: []byte("abc")},
		{Count: 1<<32 - 1},
		{Count: 2, Names: []byte("ab"), NameBytes: []uint32{1}, Attrs: true, Untold: []uint32{1, 0}},
	} {
		if _, err := Read(bad); err == nil {
			f.Errorf("%v is read", bad)
		}
		bytes, err := proto.Marshal(bad)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(bytes)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		entries := &pb.Entries{}
		if proto.Unmarshal(data, entries) != nil {
			return
		}
		r, err := Read(entries)
		if err != nil {
			return
		}
		n, bytes := 0, 0
		for e := (Entry{}); r.Next(&e); n++ {
			bytes += len(e.Name)
		}
		if n != int(entries.Count) || bytes != len(entries.Names) {
			t.Errorf("%d entries and %d bytes of names, want %d and %d", n, bytes, entries.Count, len(entries.Names))
		}
	})
}
