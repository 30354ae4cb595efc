package state

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/proto"
)

var (
	founding = proto.Policy{Replicas: 3, MinReplicas: 2}
	single   = proto.Policy{Replicas: 1, MinReplicas: 1}
	fastPair = proto.Policy{Replicas: 2, MinReplicas: 2, Label: "ssd"}
	archive  = proto.Policy{Replicas: 4, MinReplicas: 3, Spread: proto.SpreadRack, Data: 6, Parity: 3, After: time.Hour}
)

func policySamples(h Header) []Command {
	return []Command{
		&SetSite{Node: 3, Site: proto.Site{Host: "host", Rack: "rack", Labels: []string{"ssd", "new"}}},
		&SetPolicy{Header: h, Inode: 1<<32 | 3, Parent: 1, Recursive: true, Path: "/a", Policy: proto.Policy{
			Replicas: 5, MinReplicas: 4, Spread: proto.SpreadRack, Data: 6, Parity: 3, After: time.Hour, Label: "ssd",
		}},
		&Restamp{Job: 1 << 40, Inodes: []proto.InodeID{2, 1<<32 | 3}, Done: true},
		&Reserve{Header: h, Chains: [][]proto.NodeID{{1, 2}}, Volume: 9, Policy: 7},
	}
}

// newLevel6 has the label ssd on nodes 1 and 2.
func newLevel6(t *testing.T) *fixture {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: 6})
	for node := range proto.NodeID(2) {
		f.ok(&SetSite{Node: node + 1, Site: proto.Site{Labels: []string{"ssd"}}})
	}
	return f
}

// atLevel6 has something in every section of checkpoint format 11.
func atLevel6(t *testing.T) *fixture {
	f := newLevel6(t)
	f.ok(&SetSite{Node: 4, Site: proto.Site{Host: "host", Rack: "rack", Labels: []string{"hdd", "old"}}})
	coded, chunks := f.written("coded", 2*testChunk)
	f.ok(&SetPolicy{Inode: coded, Policy: archive})
	f.coded(chunks[0])
	f.encoding(chunks[1])
	f.ok(&SetPolicy{Inode: top, Policy: single})
	f.copies(coded, f.make(root, top, "reflink", typeFile), 2, 2*testChunk)
	f.ok(&Fallocate{Inode: f.make(root, top, "allocated", typeFile), Allocated: blockset.Run{Start: 3, End: 7}})
	f.ok(&SetAttr{Inode: top, Set: SetMode, Mode: 0o777})
	dir := f.make(alice, top, "dir", typeDir|0o755)
	sub := f.make(alice, dir, "sub", typeDir)
	job := f.ok(&SetPolicy{Header: f.header(alice), Inode: dir, Policy: fastPair, Recursive: true, Path: "/dir"}).Job
	f.ok(&Restamp{Job: job, Inodes: []proto.InodeID{sub}})
	return f
}

func TestLevel6SurvivesACheckpoint(t *testing.T) {
	f := atLevel6(t)
	image, jobs := checkpointOf(t, f.State), f.PolicyJobs()
	golden(t, "testdata/checkpoint11.golden", image)
	f.State = reload(t, f.State)
	if c := f.chunksOf(f.lookup(top, "reflink"))[0]; !c.Coded() || c.Policy != archive {
		t.Errorf("the shared chunk is %+v", c)
	}
	if !reflect.DeepEqual(f.PolicyJobs(), jobs) || f.Site(4).Rack != "rack" || f.DefaultPolicy() != single {
		t.Errorf("jobs %+v, site %+v, default %v", f.PolicyJobs(), f.Site(4), f.DefaultPolicy())
	}
	for i := len(image) - 480; i < len(image); i += 5 { // the new sections, under right checksums
		damaged := slices.Clone(image)
		damaged[i] ^= 1 << (i % 3)
		reseal(damaged)
		tryImage(t, damaged)
	}
}

func (f *fixture) wantPolicy(ino proto.InodeID, want proto.Policy) {
	f.t.Helper()
	if got, _ := f.PolicyOf(ino); got != want {
		f.t.Errorf("inode %v has the policy %v, want %v", ino, got, want)
	}
}

func TestPoliciesAreInherited(t *testing.T) {
	f := newLevel6(t)
	old, plain, own := f.make(root, top, "old", typeFile), f.make(root, top, "plain", typeDir), f.make(root, top, "own", typeDir)
	before := f.attr(own)
	f.ok(&SetPolicy{Inode: own, Policy: archive})
	f.ok(&SetPolicy{Inode: top, Policy: single})
	later, sub := f.make(root, top, "later", typeDir), f.make(root, own, "sub", typeDir)
	inPlain, inSub := f.make(root, plain, "f", typeFile), f.make(root, sub, "f", typeFile)
	unnamed := f.ok(&MakeUnnamed{Parent: sub}).Inode
	reserved := f.ok(&Reserve{Chains: [][]proto.NodeID{nil}}).Inodes[0]
	f.ok(&MakeReserved{Make: Make{Parent: sub, Name: []byte("r")}, Inode: reserved})
	f.ok(&Rename{Parent: sub, Name: []byte("f"), NewParent: plain, NewName: []byte("moved")})
	f.ok(&SetAttr{Inode: inSub, Set: SetUID, UID: 5})
	f.ok(&SetPolicy{Inode: top, Policy: fastPair})
	f.State = reload(t, f.State)
	for ino, want := range map[proto.InodeID]proto.Policy{
		old: founding, plain: fastPair, later: fastPair, inPlain: single, sub: archive, inSub: archive, unnamed: archive, reserved: archive,
	} {
		f.wantPolicy(ino, want)
	}
	if p, _ := f.PolicyByNumber(f.attr(plain).Policy); p != fastPair || f.attr(own).Change != before.Change+1 {
		t.Errorf("clients see the policy %v, and the change counter counts more than the mkdir", p)
	}
	f.ok(&SetPolicy{Inode: sub})
	f.ok(&SetPolicy{Inode: top})
	f.wantPolicy(sub, founding)
}

func TestSetPolicyIsRefused(t *testing.T) {
	old := newLevel5(t)
	old.want(proto.NotSupported, &SetPolicy{Inode: top, Policy: single})
	old.want(proto.Invalid, &SetSite{Node: 1, Site: proto.Site{Rack: "r"}})
	f := newLevel6(t)
	f.want(proto.NotPermitted, &SetPolicy{Header: f.header(alice), Inode: top, Policy: single})
	f.want(proto.NotPermitted, &SetPolicy{Header: f.header(root.Squash()), Inode: top, Policy: single})
	f.want(proto.Invalid, &SetPolicy{Inode: f.make(root, top, "l", typeLink), Policy: single})
	f.want(proto.Invalid, &SetPolicy{Inode: top, Policy: proto.Policy{Replicas: 9, MinReplicas: 1}})
	f.want(proto.Invalid, &SetSite{Node: 5, Site: proto.Site{Rack: "r"}})
	f.want(proto.Invalid, &SetSite{Node: 1, Site: proto.Site{Rack: "a b"}})
	f.want(proto.Invalid, &Reserve{Chains: [][]proto.NodeID{nil}, Policy: 1})
}

func TestNewChainsMustSuitThePolicy(t *testing.T) {
	f := newLevel6(t)
	dir := f.make(root, top, "d", typeDir)
	f.ok(&SetPolicy{Inode: dir, Policy: fastPair})
	for i, chain := range [][]proto.NodeID{{1}, {1, 3}} {
		made := f.ok(&Make{Parent: dir, Name: fmt.Append(nil, i), Chain: chain})
		if len(made.Chunks) > 0 {
			t.Errorf("a file was created on %v", chain)
		}
		f.want(proto.TooFewReplicas, &AssignChunks{Inode: made.Inode, Chains: [][]proto.NodeID{chain}})
		f.want(proto.TooFewReplicas, &Reserve{Chains: [][]proto.NodeID{chain}, Policy: f.attr(dir).Policy})
	}
	made := f.ok(&Make{Parent: dir, Name: []byte("f"), Chain: []proto.NodeID{2, 1}})
	id := made.Chunks[0].ID
	f.want(proto.TooFewReplicas, &SetChain{Chunk: id, From: 1, To: 2, Chain: []proto.NodeID{1}})
	f.ok(&SetPolicy{Inode: made.Inode, Policy: single})
	f.ok(&SetChain{Chunk: id, From: 1, To: 2, Chain: []proto.NodeID{1}})
	f.ok(&SetPolicy{Inode: made.Inode, Policy: archive})
	f.State = reload(t, f.State)
	f.ok(&SetChain{Chunk: id, From: 2, To: 3, Chain: []proto.NodeID{1, 3}}) // on its way to min-replicas
	f.want(proto.TooFewReplicas, &SetChain{Chunk: id, From: 3, To: 4, Chain: []proto.NodeID{1}})
}

func TestPolicyJobs(t *testing.T) {
	f := newLevel6(t)
	shared := f.make(root, top, "shared", typeDir|0o777)
	dir := f.make(alice, shared, "d", typeDir|0o777)
	sub, hers, his := f.make(alice, dir, "sub", typeDir), f.make(alice, dir, "hers", typeFile), f.make(bob, dir, "his", typeFile)
	first := f.ok(&SetPolicy{Header: f.header(alice), Inode: dir, Policy: archive, Recursive: true}).Job
	f.want(proto.Busy, &SetPolicy{Inode: sub, Policy: single, Recursive: true})
	f.want(proto.Busy, &SetPolicy{Inode: hers, Parent: dir, Policy: single})
	second := f.ok(&SetPolicy{Header: f.header(alice), Inode: dir, Policy: single, Recursive: true}).Job
	f.want(proto.NotFound, &Restamp{Job: first, Inodes: []proto.InodeID{hers}})
	f.State = reload(t, f.State)
	f.ok(&Restamp{Job: second, Inodes: []proto.InodeID{sub, hers, his, hers, 1 << 40}})
	f.wantPolicy(sub, single)
	f.wantPolicy(hers, single)
	f.wantPolicy(his, founding)
	if jobs := f.PolicyJobs(); len(jobs) != 1 || jobs[0].Changed != 2 {
		t.Errorf("jobs %+v", jobs)
	}
	f.ok(&Restamp{Job: second, Done: true})
	for i := range MaxPolicyJobs {
		f.ok(&SetPolicy{Inode: f.make(root, top, fmt.Sprint(i), typeDir), Policy: single, Recursive: true})
	}
	f.want(proto.Busy, &SetPolicy{Inode: dir, Policy: single, Recursive: true})
}

func TestUnusedPolicyNumbersAreReused(t *testing.T) {
	f := newLevel6(t)
	nth := func(i int) proto.Policy { p := archive; p.After = time.Duration(i); return p }
	for i := range MaxPolicies {
		f.ok(&SetPolicy{Inode: f.make(root, top, fmt.Sprint(i), typeFile), Policy: nth(i)})
	}
	f.want(proto.NoSpace, &SetPolicy{Inode: top, Policy: single})
	f.ok(&Reap{Inodes: []proto.InodeID{f.ok(&Unlink{Parent: top, Name: []byte("7")}).Inode}})
	f.ok(&SetPolicy{Inode: top, Policy: single})
	f.State = reload(t, f.State)
	f.wantPolicy(top, single)
	f.wantPolicy(f.lookup(top, "8"), nth(8))
}

// Whatever happens to the files, a chunk has the strongest policy among those that hold it now.
func TestSharedChunksFollowTheirFiles(t *testing.T) {
	byStrength := []proto.Policy{single, fastPair, founding, archive}
	for seed := range uint64(4) {
		f, random := newLevel6(t), rand.New(rand.NewPCG(seed, 0))
		var files []proto.InodeID
		for i := range 5 {
			ino, _ := f.written(fmt.Sprint(i), 2*testChunk)
			files = append(files, ino)
		}
		for step := range 300 {
			a, b := files[random.IntN(len(files))], files[random.IntN(len(files))]
			switch index := random.Uint64N(2); random.IntN(7) {
			case 0, 1:
				f.ok(&SetPolicy{Inode: a, Policy: byStrength[random.IntN(len(byStrength))]})
			case 2, 3, 4:
				f.Apply(0, &CopyChunks{From: a, To: b, FromIndex: index, ToIndex: random.Uint64N(2), Count: 1, FromChange: f.attr(a).Change})
			case 5:
				chain := []proto.NodeID{1, 2, 3}
				if p, _ := f.PolicyOf(a); p.Label != "" {
					chain = chain[:2]
				}
				f.Apply(0, &TakeClone{Clone: f.ok(&AssignChunks{Inode: a, First: index, Chains: [][]proto.NodeID{chain}}).Chunks[0].ID})
			case 6:
				loaded := reload(t, f.State)
				if len(loaded.claims) != len(f.claims) || !reflect.DeepEqual(loaded.sites, f.sites) {
					t.Fatalf("claims %v, and after a load %v", f.claims, loaded.claims)
				}
				f.State = loaded
			}
			want := map[proto.ChunkID]proto.Policy{}
			for _, p := range byStrength {
				for _, ino := range files {
					for _, c := range f.chunksOf(ino) {
						if own, _ := f.PolicyOf(ino); own == p {
							want[c.ID] = p
						}
					}
				}
			}
			for id, p := range want {
				if c, _ := f.Chunk(id); c.Policy != p {
					t.Fatalf("seed %d, step %d: chunk %v has the policy %v, want %v", seed, step, id, c.Policy, p)
				}
			}
		}
	}
}

func TestPoliciesCostNoMemoryPerFile(t *testing.T) {
	memory := func(p proto.Policy) Memory {
		f := newLevel6(t)
		f.ok(&SetPolicy{Inode: top, Policy: p})
		for i := range 5000 {
			f.Apply(0, &Make{Parent: top, Name: fmt.Append(nil, i), Chain: []proto.NodeID{1, 2}})
		}
		return f.Stats().Memory
	}
	if with, without := memory(fastPair), memory(proto.Policy{}); with != without {
		t.Errorf("%+v with a policy, %+v without", with, without)
	}
}
