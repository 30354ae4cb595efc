package leases

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/proto"
)

func scoped(t *Table, id proto.SessionID, want Want, scope Scope) *Claim {
	c := &Claim{Session: id}
	c.AddScoped(7, want, scope)
	t.Make(c)
	return c
}

func claimChunk(t *Table, id proto.SessionID, index uint64) *Claim {
	c := &Claim{Session: id}
	t.AddChunks(c, 7, Span{index, index + 1})
	t.Make(c)
	return c
}

func TestOnlyChangesOfEntriesSpareASearchLease(t *testing.T) {
	x := newTable(3)
	x.GrantSearch(1, 7)
	x.Grant(2, 7, Shared)
	c := scoped(x, 3, Write, Entries)
	if len(answers(x, 1)) != 0 || len(answers(x, 2)) != 1 || !c.IsGranted() {
		t.Fatal("a change of entries must recall the shared lease alone")
	}
	if !x.GrantSearch(2, 7) || x.Grant(1, 7, Shared) != None {
		t.Error("during that change, search leases alone may be granted")
	}
	x.Release(c)
	if x.Grant(3, 7, Exclusive) != Shared {
		t.Error("an exclusive lease was granted beside search leases")
	}
	c = claims(x, 3, Write, 7)
	if len(answers(x, 1)) != 1 || x.GrantSearch(1, 7) || len(answers(x, 2)) != 1 || !c.IsGranted() {
		t.Error("any other change must recall search leases, and keep new ones out")
	}
}

func TestChunkLeasesGrowAndRecallOnlyWhatOverlaps(t *testing.T) {
	x := newTable(3)
	acquire := func(id proto.SessionID, index uint64, recalled proto.SessionID, want Span) {
		t.Helper()
		c := claimChunk(x, id, index)
		for other := range proto.SessionID(3) {
			if asked := len(answers(x, other+1)) > 0; asked != (other+1 == recalled) {
				t.Errorf("chunk %d: session %d was asked: %v", index, other+1, asked)
			}
		}
		if got, ok := x.AcquireChunks(c); !ok || got != want {
			t.Errorf("chunk %d: got %v, %v, want %v", index, got, ok, want)
		}
		x.Release(c)
	}
	x.Grant(1, 7, Exclusive)
	acquire(2, 16, 1, Span{16, 17})
	acquire(1, 2, 0, Span{2, 3})
	acquire(1, 0, 0, Span{0, 3})
	acquire(3, 17, 0, Span{17, 18})
	acquire(3, 15, 2, Span{15, 18})
}

// A holder's write-back must not wait for the readers that wait for it, even if it was queued before
// the lease was granted.
func TestWriteBackUnderAChunkLeaseNeverWaits(t *testing.T) {
	x := newTable(3)
	x.RestoreChunks(2, 7, Span{8, 16})
	own := claimChunk(x, 1, 0)
	early := scoped(x, 1, Read, Data)
	if early.IsGranted() {
		t.Fatal("a session without a lease passed another's")
	}
	x.AcquireChunks(own)
	x.Release(own)
	read := claims(x, 3, Read, 7)
	if commit := scoped(x, 1, Write, Data); !early.IsGranted() || !commit.IsGranted() || read.IsGranted() {
		t.Error("the holder waits, or the reader does not")
	}
	if stat := claims(x, 1, Read, 7); stat.IsGranted() || x.Free(1, 7, Shared) {
		t.Error("the holder may read attributes that it does not know")
	}
}

// Overlapping commits of the holders must not keep a reader's recalls from being sent.
func TestCommitsUnderChunkLeasesStarveNobody(t *testing.T) {
	x := newTable(3)
	x.RestoreChunks(1, 7, Span{0, 8})
	x.RestoreChunks(2, 7, Span{8, 16})
	commit := scoped(x, 1, Write, Data)
	reader := claims(x, 3, Share, 7)
	if len(answers(x, 1)) != 1 || len(answers(x, 2)) != 1 {
		t.Fatal("the leases were not recalled during a commit")
	}
	if x.Release(commit); !reader.IsGranted() {
		t.Error("the reader still waits")
	}
}

// G3: whatever the order of claims and answers, one session at most may write a chunk, nobody caches
// or reads meanwhile, and every claim is granted in the end.
func TestRandomClaimsOnChunks(t *testing.T) {
	const sessions, chunks = 4, 6
	for seed := range uint64(200) {
		x, random := newTable(sessions), rand.New(rand.NewPCG(seed, 0))
		var queued []*Claim
		spans := map[proto.SessionID]Span{}
		finish := func(c *Claim) bool {
			if !c.IsGranted() {
				return false
			}
			switch it := c.items[0]; {
			case it.scope == Chunks:
				if span, ok := x.AcquireChunks(c); ok {
					spans[c.Session] = span
				}
			case it.want == Own || it.want == Share:
				x.Acquire(c)
			case it.scope == Whole && x.any(7, func(l *lease, id proto.SessionID) bool { return l.isRanges() && id != c.Session }):
				t.Fatalf("seed %d: a claim was granted beside a chunk lease", seed)
			}
			x.Release(c)
			return true
		}
		for range 300 {
			switch id := proto.SessionID(1 + random.IntN(sessions)); random.IntN(8) {
			case 0, 1:
				queued = append(queued, claimChunk(x, id, random.Uint64N(chunks)))
			case 2:
				queued = append(queued, claims(x, id, Want(random.IntN(4)), 7))
			case 3:
				queued = append(queued, scoped(x, id, Write, Data))
			case 4:
				x.Grant(id, 7, Mode(1+random.IntN(2)))
			case 5:
				queued = slices.DeleteFunc(queued, func(c *Claim) bool { return random.IntN(2) == 0 && finish(c) })
			default:
				answers(x, id)
			}
			for id, span := range spans {
				if !x.HoldsChunks(id, 7) {
					continue
				}
				if x.any(7, func(l *lease, other proto.SessionID) bool {
					return other != id && (!l.isRanges() || spans[other].First < span.End && span.First < spans[other].End)
				}) {
					t.Fatalf("seed %d: the chunks %v of session %d conflict with another lease", seed, span, id)
				}
			}
		}
		for round := 0; len(queued) > 0; round++ {
			for id := range proto.SessionID(sessions) {
				answers(x, id+1)
			}
			if queued = slices.DeleteFunc(queued, finish); round > 1000 {
				t.Fatalf("seed %d: %d claims are never granted", seed, len(queued))
			}
		}
	}
}
