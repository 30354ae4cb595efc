package leases

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/internal/byterange"
	"github.com/distrifs/distrifs/proto"
)

func scoped(t *Table, id proto.SessionID, want Want, scope Scope) *Claim {
	c := &Claim{Session: id}
	c.AddScoped(7, want, scope)
	t.Make(c)
	return c
}

func claimOffset(t *Table, id proto.SessionID, index uint64) *Claim {
	c := &Claim{Session: id}
	t.AddRange(c, 7, byterange.Range{Start: index, End: index + 1}, false)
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

func TestRangeClaimsRecallOnlyWhatOverlaps(t *testing.T) {
	x := newTable(3)
	acquire := func(id proto.SessionID, offset uint64, recalled proto.SessionID) {
		t.Helper()
		c := claimOffset(x, id, offset)
		for other := range proto.SessionID(3) {
			if asked := len(answers(x, other+1)) > 0; asked != (other+1 == recalled) {
				t.Errorf("byte %d: session %d was asked: %v", offset, other+1, asked)
			}
		}
		if got := x.AcquireRanges(c, c.bytes, nil, false); !got.Contains(c.bytes) {
			t.Errorf("byte %d: got %v", offset, got)
		}
		x.Release(c)
	}
	x.Grant(1, 7, Exclusive)
	acquire(2, 16, 1)
	acquire(1, 2, 0)
	acquire(1, 0, 0)
	acquire(3, 17, 0)
	acquire(3, 16, 2)
}

// A holder's write-back must not wait for the readers that wait for it, even if it was queued before
// the lease was granted.
func TestWriteBackUnderARangeLeaseNeverWaits(t *testing.T) {
	x := newTable(3)
	x.RestoreRanges(2, 7, byterange.Set{{Start: 8, End: 16}}, false)
	own := claimOffset(x, 1, 0)
	early := scoped(x, 1, Read, Data)
	if early.IsGranted() {
		t.Fatal("a session without a lease passed another's")
	}
	x.AcquireRanges(own, own.bytes, nil, false)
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
func TestCommitsUnderRangeLeasesStarveNobody(t *testing.T) {
	x := newTable(3)
	x.RestoreRanges(1, 7, byterange.Set{{Start: 0, End: 8}}, false)
	x.RestoreRanges(2, 7, byterange.Set{{Start: 8, End: 16}}, false)
	commit := scoped(x, 1, Write, Data)
	reader := claims(x, 3, Share, 7)
	if len(answers(x, 1)) != 1 || len(answers(x, 2)) != 1 {
		t.Fatal("the leases were not recalled during a commit")
	}
	if x.Release(commit); !reader.IsGranted() {
		t.Error("the reader still waits")
	}
}

// G3: whatever the order of claims and answers, one session at most may write a byte, nobody caches
// or reads meanwhile, and every claim is granted in the end.
func TestRandomClaimsOfEveryKind(t *testing.T) {
	const sessions, size = 4, 6
	for seed := range uint64(200) {
		x, random := newTable(sessions), rand.New(rand.NewPCG(seed, 0))
		var queued []*Claim
		spans := map[proto.SessionID]byterange.Set{}
		finish := func(c *Claim) bool {
			if !c.IsGranted() {
				return false
			}
			switch it := c.items[0]; {
			case it.scope == Ranges:
				if !x.HoldsRanges(c.Session, 7) {
					spans[c.Session] = nil
				}
				spans[c.Session] = spans[c.Session].Union(x.AcquireRanges(c, c.bytes, nil, false))
			case it.want == Own || it.want == Share:
				x.Acquire(c)
			case it.scope == Whole && x.any(7, func(l *lease, id proto.SessionID) bool { return l.isRanges() && id != c.Session }):
				t.Fatalf("seed %d: a claim was granted beside a range lease", seed)
			}
			x.Release(c)
			return true
		}
		for range 300 {
			switch id := proto.SessionID(1 + random.IntN(sessions)); random.IntN(8) {
			case 0, 1:
				queued = append(queued, claimOffset(x, id, random.Uint64N(size)))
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
				if !x.HoldsRanges(id, 7) {
					continue
				}
				if x.any(7, func(l *lease, other proto.SessionID) bool {
					return other != id && (!l.isRanges() || slices.ContainsFunc(span, spans[other].Overlaps))
				}) {
					t.Fatalf("seed %d: the bytes %v of session %d conflict with another lease", seed, span, id)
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
