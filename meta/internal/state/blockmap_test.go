package state

import (
	"encoding/hex"
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/proto"
)

const block = proto.BlockSize

func newBlockMapFixture(t *testing.T) (*fixture, proto.InodeID) {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: 6})
	return f, f.make(root, top, "f", typeFile)
}

// commitOf assigns and unshares the chunks of a byte range, and returns the commit of a write to it.
func (f *fixture) commitOf(ino proto.InodeID, off, end uint64) *Commit {
	f.t.Helper()
	c := &Commit{Header: f.header(root), Inode: ino, Size: end, Exact: true, Written: blockset.Of(blockset.Covering(off, end))}
	for index := off / testChunk; index*testChunk < end; index++ {
		id := f.ok(&AssignChunks{Header: f.header(root), Inode: ino, First: index, Chains: [][]proto.NodeID{{1, 2, 3}}}).Chunks[0].ID
		f.EachClone(ino, index, 1, func(_, clone Chunk) { f.ok(&TakeClone{Clone: clone.ID}) })
		c.Chunks = append(c.Chunks, id)
	}
	return c
}

// withoutBlocks returns the commit as a client sends it that knows no block maps.
func withoutBlocks(c *Commit) *Commit {
	c.Exact, c.Written = false, nil
	return c
}

func (f *fixture) resize(ino proto.InodeID, size uint64) {
	f.t.Helper()
	f.ok(&SetAttr{Header: f.header(root), Inode: ino, Set: SetSize, Size: size})
}

func (f *fixture) wantBlocks(what string, ino proto.InodeID, want uint64) {
	f.t.Helper()
	a := f.attr(ino)
	if a.UsedBlocks != 0 {
		a.Blocks = a.UsedBlocks
	}
	if a.Blocks != want*blockset.Units {
		f.t.Fatalf("%s: st_blocks is %d, want %d", what, a.Blocks, want*blockset.Units)
	}
}

func TestBlockMapsAgainstModel(t *testing.T) {
	const chunks, perChunk = 4, testChunk / block
	f, first := newBlockMapFixture(t)
	files := []proto.InodeID{first, f.make(root, top, "g", typeFile)}
	var counted [2][chunks * perChunk]bool
	rnd := rand.New(rand.NewPCG(3, 4))
	for step := range 1500 {
		k := rnd.IntN(2)
		ino, size := files[k], f.attr(files[k]).Size
		mark := func(r blockset.Run, on bool) {
			for b := r.Start; b < min(r.End, chunks*perChunk); b++ {
				counted[k][b] = on
			}
		}
		unit := []uint64{1, block, testChunk}[rnd.IntN(3)]
		off := rnd.Uint64N(chunks*testChunk) / unit * unit
		end := min(off+unit*(1+rnd.Uint64N(3))+rnd.Uint64N(2)*rnd.Uint64N(5*block), chunks*testChunk)
		switch rnd.IntN(8) {
		case 0, 1, 2:
			f.ok(f.commitOf(ino, off, end))
			mark(blockset.Covering(off, end), true)
		case 3:
			if f.resize(ino, off); off <= size {
				mark(blockset.Beyond(off), false)
			}
		case 4:
			f.ok(&Fallocate{Header: f.header(root), Inode: ino, Offset: off, Length: end - off})
			mark(blockset.Within(off, end), false)
		case 5, 6: // allocate or zero, with or without KEEP_SIZE
			f.ok(&Fallocate{
				Header: f.header(root), Inode: ino, Offset: off, Length: rnd.Uint64N(2) * (end - off),
				Size: rnd.Uint64N(2) * end, Allocated: blockset.Covering(off, end),
			})
			mark(blockset.Covering(off, end), true)
		case 7:
			from, index, to := f.attr(files[1-k]), rnd.Uint64N(chunks), rnd.Uint64N(chunks)
			if from.Size < (index+1)*testChunk {
				continue
			}
			f.ok(&CopyChunks{
				Header: f.header(root), From: from.Inode, To: ino, FromIndex: index, ToIndex: to, Count: 1,
				Size: (to + 1) * testChunk, FromChange: from.Change,
			})
			mark(blockset.Covering(to*testChunk, (to+1)*testChunk), false)
			if slices.ContainsFunc(f.chunksOf(from.Inode), func(c Chunk) bool { return c.Index == index }) {
				copy(counted[k][to*perChunk:][:perChunk], counted[1-k][index*perChunk:])
			}
		}
		if step%100 == 0 {
			f.State = reload(t, f.State)
		}
		for k, ino := range files {
			want := uint64(0)
			for _, on := range counted[k] {
				if on {
					want++
				}
			}
			f.wantBlocks("a random step", ino, max(want, uint64(min(len(f.chunksOf(ino)), 1))))
		}
	}
}

func TestDenseFilesHaveNoBlockMap(t *testing.T) {
	f, ino := newBlockMapFixture(t)
	dense := func(what string) {
		t.Helper()
		if f.blockMaps != 0 || f.BlockMap(ino) != nil {
			t.Fatalf("%s left a block map", what)
		}
	}
	f.resize(ino, 2*testChunk)
	dense("extending an empty file")
	f.ok(&Fallocate{Header: f.header(root), Inode: ino, Allocated: blockset.Covering(0, 2*testChunk)})
	f.ok(f.commitOf(ino, testChunk, 2*testChunk))
	f.wantBlocks("half written", ino, 2*testChunk/block)
	f.ok(f.commitOf(ino, 0, testChunk))
	dense("filling an allocation")
	f.ok(f.commitOf(ino, 2*testChunk, 2*testChunk+5))
	dense("an append")
	f.resize(ino, 1<<40)
	f.resize(ino, 100)
	dense("cutting off a hole")
	f.resize(ino, 1<<40)
	f.ok(&Unlink{Header: f.header(root), Parent: top, Name: []byte("f")})
	f.ok(&Reap{Inodes: []proto.InodeID{ino}})
	dense("a removal")
	reload(t, f.State)
}

func TestCommitsWithoutBlocksCountChunksWhole(t *testing.T) {
	f, ino := newBlockMapFixture(t)
	f.resize(ino, 10*testChunk)
	f.ok(withoutBlocks(f.commitOf(ino, 0, 1)))
	f.ok(f.commitOf(ino, 2*testChunk, 2*testChunk+1))
	f.wantBlocks("a chunk from before the map", ino, testChunk/block+1)
	f.ok(withoutBlocks(f.commitOf(ino, 2*testChunk, 2*testChunk+1)))
	f.wantBlocks("an old client", ino, 2*testChunk/block)
	if a := f.attr(ino); a.Blocks != 2*testChunk/512 {
		t.Errorf("old clients are told %d blocks", a.Blocks)
	}
}

func TestRecoveredLengthCounts(t *testing.T) {
	f, ino := newBlockMapFixture(t)
	c := f.commitOf(ino, 10*block, 11*block)
	c.Growing = true
	f.ok(c)
	f.ok(&Commit{Header: f.header(root), Inode: ino, Size: 13*block + 1})
	f.wantBlocks("after length recovery", ino, 4)
}

// A writer may have died after writing to the chunk.
func TestAChunkCountsAtLeastOneBlock(t *testing.T) {
	f, ino := newBlockMapFixture(t)
	f.resize(ino, testChunk)
	f.ok(f.commitOf(ino, 0, block))
	f.ok(&Fallocate{Header: f.header(root), Inode: ino, Length: block})
	f.wantBlocks("punched", ino, 1)
	f.State = reload(t, f.State)
	f.wantBlocks("reloaded", ino, 1)
	f.ok(&Fallocate{Header: f.header(root), Inode: ino, Length: testChunk})
	f.wantBlocks("without the chunk", ino, 0)
}

func TestBlockMapsAreBounded(t *testing.T) {
	f, ino := newBlockMapFixture(t)
	f.ok(&Fallocate{Header: f.header(root), Inode: ino, Size: MaxFileSize, Allocated: blockset.Covering(0, MaxFileSize)})
	f.wantBlocks("the largest file", ino, blockset.Limit)
	f.resize(ino, 0)
	for round := range uint64(2) { // the runs that encode longest
		c := &Commit{Header: f.header(root), Inode: ino, Size: MaxFileSize, Exact: true}
		for k := range uint64(blockset.MaxRuns) {
			c.Written = c.Written.Add(blockset.Run{Start: k<<37 + round<<36, End: k<<37 + round<<36 + 1<<35})
		}
		f.ok(c)
	}
	if set, ok := blockset.Decode(reload(t, f.State).BlockMap(ino)); !ok || set.Count() < blockset.Limit/2 {
		t.Errorf("%d blocks, valid: %v", set.Count(), ok)
	}
	f.limits.pages = -sparePages
	f.ok(&Commit{Header: f.header(root), Inode: ino, Exact: true, Written: blockset.Set{{Start: 0, End: 1}}})
	if f.BlockMap(ino) != nil {
		t.Error("a block map was stored without memory for it")
	}
}

// Decoding a map takes 16 bytes for each run, and its encoding here 2.
func TestSmallChangesDoNotDecodeTheBlockMap(t *testing.T) {
	const runs = 12000
	f, ino := newBlockMapFixture(t)
	fragments := f.commitOf(ino, 0, 2*runs*block)
	fragments.Written = nil
	for k := range uint64(runs) {
		fragments.Written = fragments.Written.Add(blockset.Run{Start: 2 * k, End: 2*k + 1})
	}
	f.ok(fragments)
	for what, c := range map[string]Command{
		"punch":    &Fallocate{Header: f.header(root), Inode: ino, Offset: runs * block, Length: block},
		"allocate": &Fallocate{Header: f.header(root), Inode: ino, Allocated: blockset.Run{Start: 101, End: 102}},
		"write":    f.commitOf(ino, 201*block, 202*block),
		"truncate": &SetAttr{Header: f.header(root), Inode: ino, Set: SetSize, Size: (2*runs - 2) * block},
	} {
		const repeats = 20
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for range repeats {
			f.execute(c)
		}
		runtime.ReadMemStats(&after)
		if used := (after.TotalAlloc - before.TotalAlloc) / repeats; used > 8*runs { // the race detector empties pools
			t.Errorf("%s allocated %d bytes", what, used)
		}
	}
	f.wantBlocks("afterwards", ino, runs)
}

func TestBlockMapsNeedLevel6(t *testing.T) {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: 5})
	ino := f.make(root, top, "f", typeFile)
	f.want(proto.Invalid, f.commitOf(ino, 0, 1))
	f.want(proto.Invalid, &Fallocate{Header: f.header(root), Inode: ino, Allocated: blockset.Covering(0, 1)})
	f.ok(withoutBlocks(f.commitOf(ino, 0, 1)))
	f.resize(ino, testChunk)
	f.wantBlocks("at level 5", ino, testChunk/block)
}

func blockMapSamples() []Command {
	return []Command{
		&Commit{Inode: 2, Size: 3, Chunks: []proto.ChunkID{4}, Growing: true, Exact: true, Written: blockset.Set{{Start: 5, End: 7}}},
		&Fallocate{Inode: 2, Offset: 3, Length: 4, Size: 5, Allocated: blockset.Run{Start: 6, End: 7}},
	}
}

func TestGoldenBlockMapCommands(t *testing.T) {
	const header = 8 + 4 + 8 + 4 + 4 + 4 + 12
	for k, want := range []string{
		"3c" + "0200000000000000" + "0300000000000000" + "010000000400000000000000" + "000000000000000000000000" + "01" + "03000000010502",
		"3d" + "0200000000000000" + "0300000000000000" + "0400000000000000" + "00" + "0500000000000000" + "06000000000000000700000000000000",
	} {
		c := blockMapSamples()[k]
		op, payload := Record(c)
		if got := hex.EncodeToString(append([]byte{byte(op)}, payload[header:]...)); got != want {
			t.Errorf("%T is %s, want %s", c, got, want)
		}
		if got, err := Decode(op, payload); err != nil || !reflect.DeepEqual(got, c) {
			t.Errorf("%T came back as %+v, %v", c, got, err)
		}
		for n := range payload {
			if _, err := Decode(op, payload[:n]); err == nil {
				t.Errorf("%T cut to %d bytes was decoded", c, n)
			}
		}
	}
}
