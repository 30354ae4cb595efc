package state

import (
	"bytes"
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
)

var twoPlusOne = Layout{Data: 2, Parity: 1, Matrix: 1, Cell: 1 << 16}

func newCodingFixture(t *testing.T) *fixture {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: 6})
	return f
}

// encoding seals a chunk and assigns its shards.
func (f *fixture) encoding(c Chunk) Chunk {
	f.t.Helper()
	f.ok(&Seal{Chunk: c.ID, Version: c.Version})
	return f.ok(&AssignShards{Chunk: c.ID, Version: c.Version, Layout: twoPlusOne, Nodes: []proto.NodeID{4, 2, 1}}).Chunks[0]
}

func (f *fixture) coded(c Chunk) Chunk {
	f.t.Helper()
	return f.ok(&CommitShards{First: f.encoding(c).Coding.Shards[0].ID, Length: 77, Checksums: []uint64{5, 6, 1 << 63}}).Chunks[0]
}

func shardIDs(c Chunk) (list []proto.ChunkID) {
	for _, s := range c.Coding.Shards {
		list = append(list, s.ID)
	}
	return list
}

func TestEncodingKeepsTheChunkAndItsFile(t *testing.T) {
	f := newCodingFixture(t)
	ino, chunks := f.written("a", 2*testChunk)
	before := f.attr(ino)
	c := f.coded(chunks[1])
	f.State = reload(t, f.State)
	if after := f.attr(ino); after != before {
		t.Errorf("attributes %+v became %+v", before, after)
	}
	found := f.chunksOf(ino)[1]
	if !found.Coded() || !found.Shared() || found.ID != chunks[1].ID || found.Version != 2 || !reflect.DeepEqual(found.Coding, c.Coding) {
		t.Errorf("the file has %+v, want %+v", found, c)
	}
	if k := c.Coding; k.Layout != twoPlusOne || k.Length != 77 || k.Version != 1 || k.Shards[2].Checksum != 1<<63 || !slices.Equal(k.Nodes(), []proto.NodeID{4, 2, 1}) {
		t.Errorf("coding %+v", k)
	}
	for i, id := range shardIDs(c) {
		if shard, _ := f.Chunk(id); !reflect.DeepEqual(shard, c.Shard(i)) || shard.Shared() || !shard.Version.OfShard() {
			t.Errorf("shard %+v, want %+v", shard, c.Shard(i))
		}
	}
	if s := f.Stats(); s.Chunks != 2 || s.Coded != 1 || s.Shards != 3 || s.Assigned != 0 {
		t.Errorf("stats %+v", s)
	}
}

func unsealing(_ *fixture, ino proto.InodeID, c Chunk) Command {
	return &Unseal{Inode: ino, SetChain: SetChain{Chunk: c.ID, From: c.Version, To: c.Version + 1, Chain: abc}}
}

// A restore may bring back any file that ever had a chunk, and must not show it another's writes.
func TestOnlyAChunkThatWasNeverReflinkedIsUnsealed(t *testing.T) {
	f := newCodingFixture(t)
	a, chunks := f.written("a", testChunk)
	b, others := f.written("b", testChunk)
	c, reflinked := f.coded(chunks[0]), f.coded(others[0])
	copied := f.make(root, top, "copy", typeFile|0o644)
	f.copies(b, copied, 1, testChunk)
	f.ok(&SetAttr{Header: f.header(root), Inode: copied, Set: SetSize})
	f.State = reload(t, f.State)
	f.want(proto.NotFound, unsealing(f, b, reflinked))
	f.want(proto.NotFound, unsealing(f, b, c))
	f.want(proto.WrongVersion, unsealing(f, a, chunks[0]))
	before := f.attr(a)
	f.ok(unsealing(f, a, c))
	chunks[0].Version = 3
	if got := f.chunksOf(a); !reflect.DeepEqual(got, chunks) || f.attr(a) != before {
		t.Errorf("%+v, want %+v", got, chunks)
	}
	reload(t, f.State)
}

func TestCloneInheritsTheAge(t *testing.T) {
	f := newCodingFixture(t)
	ino, chunks := f.written("a", testChunk)
	c := f.ok(&SetChain{Chunk: chunks[0].ID, From: 1, To: proto.Version(1).NextAge(), Chain: abc}).Chunks[0]
	f.coded(c)
	if clone := f.ok(&AssignChunks{Header: f.header(root), Inode: ino, Chains: [][]proto.NodeID{abc}}).Chunks[0]; clone.Version.Age() != 1 {
		t.Errorf("clone %+v", clone)
	}
}

func TestShardsAreFreed(t *testing.T) {
	for name, test := range map[string]struct {
		coded   bool
		command func(f *fixture, ino proto.InodeID, c Chunk) Command
	}{
		"by a truncation": {true, func(f *fixture, ino proto.InodeID, _ Chunk) Command {
			return &SetAttr{Header: f.header(root), Inode: ino, Set: SetSize}
		}},
		"by a truncation while encoding": {false, func(f *fixture, ino proto.InodeID, _ Chunk) Command {
			return &SetAttr{Header: f.header(root), Inode: ino, Set: SetSize}
		}},
		"by unsealing":                {true, unsealing},
		"by unsealing while encoding": {false, unsealing},
		"by a clone": {true, func(f *fixture, ino proto.InodeID, _ Chunk) Command {
			return &TakeClone{Clone: f.ok(&AssignChunks{Header: f.header(root), Inode: ino, Chains: [][]proto.NodeID{abc}}).Chunks[0].ID}
		}},
		"by a new chain": {true, func(_ *fixture, _ proto.InodeID, c Chunk) Command {
			return &SetChain{Chunk: c.ID, From: c.Version, To: c.Version + 1, Chain: abc}
		}},
		"by another attempt": {false, func(_ *fixture, _ proto.InodeID, c Chunk) Command {
			return &AssignShards{Chunk: c.ID, Version: c.Version, Layout: twoPlusOne, Nodes: abc}
		}},
		"by giving up": {false, func(_ *fixture, _ proto.InodeID, c Chunk) Command { return &DropShards{Chunk: c.ID} }},
	} {
		t.Run(name, func(t *testing.T) {
			f := newCodingFixture(t)
			ino, chunks := f.written("a", testChunk)
			prepare := f.encoding
			if test.coded {
				prepare = f.coded
			}
			c := prepare(chunks[0])
			freed := ids(f.ok(test.command(f, ino, c)).Freed)
			for _, id := range shardIDs(c) {
				if !slices.Contains(freed, id) || f.Fate(id) != Freed {
					t.Errorf("shard %v is not freed: %v", id, freed)
				}
			}
			f.want(proto.NotFound, &CommitShards{First: c.Coding.Shards[0].ID, Checksums: make([]uint64, 3)})
			if s := reload(t, f.State).Stats(); s.Coded+s.Shards != 0 {
				t.Errorf("stats %+v", s)
			}
		})
	}
}

func TestCodingCommandsThatAreRefused(t *testing.T) {
	f := newFixture(t)
	ino, chunks := f.written("a", 3*testChunk)
	f.want(proto.Invalid, &Seal{Chunk: chunks[0].ID, Version: 1})
	f.ok(&RaiseFeatureLevel{Level: 6})
	f.want(proto.WrongVersion, &Seal{Chunk: chunks[0].ID, Version: 2})
	f.want(proto.Invalid, &AssignShards{Chunk: chunks[0].ID, Version: 1, Layout: twoPlusOne, Nodes: abc})
	f.ok(&Commit{Header: f.header(root), Inode: ino, Growing: true})
	f.want(proto.Busy, &Seal{Chunk: chunks[2].ID, Version: 1})

	overtaken := f.encoding(chunks[1])
	f.ok(&SetChain{Chunk: overtaken.ID, From: 1, To: 2, Chain: abc})
	f.want(proto.WrongVersion, &CommitShards{First: overtaken.Coding.Shards[0].ID, Checksums: make([]uint64, 3)})

	c := f.coded(chunks[0])
	shard := c.Coding.Shards[0]
	f.want(proto.WrongVersion, &CommitShards{First: shard.ID, Checksums: make([]uint64, 3)})
	f.want(proto.Invalid, &AssignShards{Chunk: c.ID, Version: c.Version, Layout: twoPlusOne, Nodes: abc})
	f.want(proto.Invalid, &AdoptShards{AssignShards{Chunk: c.ID, Version: 9, Layout: twoPlusOne, Nodes: abc}, 1, make([]uint64, 3)})
	f.want(proto.Invalid, &Seal{Chunk: shard.ID, Version: shard.Version})
	f.want(proto.Invalid, &SetChain{Chunk: shard.ID, From: shard.Version, To: shard.Version + 1, Chain: abc})
	f.want(proto.NotFound, &TakeClone{Clone: shard.ID})
	f.want(proto.NotFound, &Commit{Header: f.header(root), Inode: ino, Chunks: []proto.ChunkID{shard.ID}})
	if freed := f.ok(&DropShards{Chunk: c.ID}).Freed; len(freed) > 0 {
		t.Errorf("the shards of a coded chunk were dropped: %v", freed)
	}
}

// A client whose session expired commits writes that were acknowledged before the seal.
func TestCommitOfASealedChunk(t *testing.T) {
	f := newCodingFixture(t)
	ino, chunks := f.written("a", 2*testChunk-5)
	other, _ := f.written("b", testChunk)
	f.coded(chunks[1])
	f.want(proto.NotFound, &Commit{Header: f.header(root), Inode: other, Chunks: ids(chunks[1:])})
	if size := f.ok(&Commit{Header: f.header(root), Inode: ino, Size: 2 * testChunk, Chunks: ids(chunks)}).Attr.Size; size != 2*testChunk {
		t.Errorf("size %d", size)
	}
}

// randomCoding returns a command on a random chunk, which may well be refused.
func (f *fixture) randomCoding(r *rand.Rand, files []proto.InodeID) Command {
	var all []Chunk
	f.EachChunk(1, func(c Chunk) bool { all = append(all, c); return true })
	ino, c := files[r.IntN(len(files))], Chunk{}
	if len(all) > 0 {
		c = all[r.IntN(len(all))]
	}
	assign := AssignShards{Chunk: c.ID, Version: c.Version, Layout: twoPlusOne, Nodes: abc}
	commands := []Command{
		&Seal{Chunk: c.ID, Version: c.Version}, &assign, &DropShards{Chunk: c.ID}, &TakeClone{Clone: c.ID},
		&CommitShards{First: c.ID, Length: 9, Checksums: []uint64{1, 2, 3}},
		&Unseal{Inode: ino, Index: r.Uint64N(4), SetChain: SetChain{Chunk: c.ID, From: c.Version, To: c.Version + 1, Chain: abc}},
		&AdoptShards{assign, 9, []uint64{1, 2, 3}},
		&SetChain{Chunk: c.ID, From: c.Version, To: c.Version + 1, Chain: abc[r.IntN(3):]},
		&AssignChunks{Header: f.header(root), Inode: ino, First: r.Uint64N(4), Chains: [][]proto.NodeID{abc}},
		&Commit{Header: f.header(root), Inode: ino, Size: 4 * testChunk, Chunks: []proto.ChunkID{c.ID}, Growing: r.IntN(4) == 0},
		&CopyChunks{Header: f.header(root), From: ino, To: files[0], Count: 1, ToIndex: r.Uint64N(4), FromChange: f.attr(ino).Change},
		&Fallocate{Header: f.header(root), Inode: ino, Offset: r.Uint64N(16) * testChunk, Length: testChunk},
	}
	return commands[r.IntN(len(commands))]
}

func TestRandomCodingSurvivesCheckpoints(t *testing.T) {
	f, r := newCodingFixture(t), rand.New(rand.NewPCG(1, 2))
	f.ok(&BeginEpoch{Epoch: 5})
	f.ok(&Restore{Epoch: 5, Pending: true})
	a, _ := f.written("a", 4*testChunk)
	b, _ := f.written("b", 4*testChunk)
	applied, twin := map[Op]int{}, reload(t, f.State)
	for step := range 3000 {
		c := f.randomCoding(r, []proto.InodeID{a, b})
		result := f.Apply(0, c)
		if again := twin.Apply(0, c); !reflect.DeepEqual(result, again) {
			t.Fatalf("%T answers %+v, and %+v after a checkpoint", c, result, again)
		}
		if result.Kind == proto.OK {
			applied[c.Op()]++
		}
		if step%100 == 0 {
			twin = reload(t, f.State)
		}
	}
	for op := OpSeal; op <= OpUnseal; op++ {
		if applied[op] == 0 {
			t.Errorf("operation %d never succeeded", op)
		}
	}
}

func TestWrongGroupsUnderRightChecksums(t *testing.T) {
	f := newCodingFixture(t)
	_, chunks := f.written("a", 2*testChunk)
	f.coded(chunks[0])
	f.encoding(chunks[1])
	image, refused := checkpointOf(t, f.State), 0
	eachBlock(image, func(head, payload []byte) {
		for i := 0; i < len(payload) && (head[0] == sectionCoding || head[0] == sectionChunks); i++ {
			payload[i] ^= 1
			damaged := bytes.Clone(image)
			if reseal(damaged); !tryImage(t, damaged) {
				refused++
			}
			payload[i] ^= 1
		}
	})
	if refused == 0 {
		t.Error("no image was refused")
	}
}

// BenchmarkCodedChunkMemory reports the heap that the chunks of a large file take.
func BenchmarkCodedChunkMemory(b *testing.B) {
	const chunks = 200 * MaxAssign
	heap := func() float64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return float64(stats.HeapAlloc) / chunks
	}
	nodes := []proto.NodeID{1, 2, 3, 4, 5, 6, 7, 8, 9}
	for name, layout := range map[string]Layout{"4+2": {4, 2, 1, 1 << 16}, "6+3": {6, 3, 1, 1 << 16}} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				s := New()
				apply := func(c Command) Result {
					r := s.Apply(0, c)
					if r.Kind != proto.OK {
						b.Fatalf("%T: %v", c, r.Kind)
					}
					return r
				}
				apply(&Init{Cluster: proto.ClusterID{1}, ChunkSize: testChunk, Replicas: 3, MinReplicas: 2})
				apply(&RaiseFeatureLevel{Level: 6})
				for _, node := range nodes {
					apply(&RegisterNode{Instance: uuid.UUID{byte(node)}})
				}
				ino, empty := apply(&Make{Parent: top, Name: []byte("a")}).Inode, heap()
				for first := uint64(0); first < chunks; first += MaxAssign {
					assigned := apply(&AssignChunks{Inode: ino, First: first, Chains: slices.Repeat([][]proto.NodeID{abc}, MaxAssign)})
					apply(&Commit{Inode: ino, Chunks: ids(assigned.Chunks)})
				}
				b.ReportMetric(heap()-empty, "B/replicated-chunk")
				for id := proto.ChunkID(1); id <= chunks; id++ {
					apply(&Seal{Chunk: id, Version: 1})
					c := apply(&AssignShards{Chunk: id, Version: 1, Layout: layout, Nodes: nodes[:layout.Shards()]}).Chunks[0]
					apply(&CommitShards{First: c.Coding.Shards[0].ID, Checksums: make([]uint64, layout.Shards())})
				}
				b.ReportMetric(heap()-empty, "B/coded-chunk")
				runtime.KeepAlive(s)
			}
		})
	}
}

func TestSmallChunksWantNoShards(t *testing.T) {
	f := newCodingFixture(t)
	f.ok(&SetPolicy{Inode: top, Policy: proto.Policy{Data: 2, Parity: 1}.WithDefaults()})
	const size = testChunk + proto.MinCodedBytes - 1
	ino, _ := f.written("a", size)
	check := func(when string) {
		if chunks := f.chunksOf(ino); !f.WantsShards(chunks[0]) || f.WantsShards(chunks[1]) {
			t.Errorf("%s: not only the whole chunk wants shards", when)
		}
	}
	check("in one file")
	f.copies(ino, f.make(root, top, "b", typeFile|0o644), 2, size)
	check("reflinked")
	f.State = reload(t, f.State)
	check("after a checkpoint")
}
