package leases

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/internal/byterange"
	"github.com/distrifs/distrifs/proto"
)

func byteAt(off uint64) byterange.Range { return byterange.Range{Start: off, End: off + 1} }

func everyOther(off uint64) byterange.Set {
	return byterange.Stripes{Start: off, Length: 1, Stride: 2, Count: byterange.MaxStripes}.Within(byterange.Range{End: byterange.Limit})
}

func claimByte(t *Table, id proto.SessionID, ino proto.InodeID, off uint64, gap bool) *Claim {
	c := &Claim{Session: id}
	t.AddRange(c, ino, byteAt(off), gap)
	t.Make(c)
	return c
}

// acquireByte requires that exactly these sessions are recalled first.
func acquireByte(t *testing.T, x *Table, id proto.SessionID, off uint64, gap bool, extra byterange.Set, recalled ...proto.SessionID) byterange.Set {
	t.Helper()
	c := claimByte(x, id, 7, off, gap)
	defer x.Release(c)
	for other := proto.SessionID(1); other <= 3; other++ {
		if asked := len(answers(x, other)) > 0; asked != slices.Contains(recalled, other) {
			t.Errorf("byte %d for session %d: session %d was asked: %v", off, id, other, asked)
		}
	}
	if !c.IsGranted() {
		t.Fatalf("the claim for byte %d waits", off)
	}
	return x.AcquireRanges(c, byteAt(off), extra, gap)
}

func TestOnlyTheWrittenBytesRecallARangeLease(t *testing.T) {
	x := newTable(3)
	acquireByte(t, x, 1, 0, false, everyOther(0))
	if got := acquireByte(t, x, 2, 1, false, byterange.Set{{End: 6}}); !slices.Equal(got, everyOther(1)[:3]) {
		t.Errorf("got %v, want the free bytes", got)
	}
	acquireByte(t, x, 3, 7, false, nil)
	acquireByte(t, x, 3, 5, false, nil, 2)
}

func TestZeroTailLastsAsLongAsSomeRangeLease(t *testing.T) {
	x := newTable(3)
	acquireByte(t, x, 1, 0, false, nil)
	acquireByte(t, x, 2, 1, false, nil)
	acquireByte(t, x, 2, 9, true, nil, 1, 2) // the tail is examined without writers
	acquireByte(t, x, 1, 8, true, nil)
	if acquireByte(t, x, 3, 9, false, nil, 2); !x.ZeroTail(7) {
		t.Error("it ended with its first lease")
	}
	claims(x, 2, Read, 7)
	answers(x, 1)
	if answers(x, 3); x.ZeroTail(7) {
		t.Error("it outlasted a read")
	}
}

// L8: whoever gets the bytes of a dead writer locates their chunks again.
func TestRangeLeasesDoNotGrowAfterADeathOrFailover(t *testing.T) {
	x := newTable(3)
	acquireByte(t, x, 1, 0, false, nil)
	acquireByte(t, x, 2, 1, false, nil)
	early := claimByte(x, 1, 7, 2, false)
	if x.End(2); !early.IsGranted() || !x.Outdated(early) {
		t.Error("a claim from before the death is still good")
	}
	x.Release(early)
	acquireByte(t, x, 1, 1, false, nil, 1)

	x = newTable(3)
	if !x.RestoreRanges(1, 7, everyOther(0), true) || !x.RestoreRanges(2, 7, everyOther(1), false) || !x.ZeroTail(7) {
		t.Error("disjoint leases were not restored")
	}
	if x.RestoreRanges(3, 7, byterange.Set{byteAt(9)}, false) || len(answers(x, 3)) != 1 {
		t.Error("an overlapping lease was not recalled")
	}
	acquireByte(t, x, 1, 1<<20, false, nil, 1)
}

func TestRangesAreBounded(t *testing.T) {
	x := newTable(1)
	for n := range uint64(1000) {
		c := claimByte(x, 1, proto.InodeID(1+max(n, 100)/4), n<<20, false) // one long lease, then many
		answers(x, 1)
		if x.AcquireRanges(c, byteAt(n<<20), everyOther(n<<20), false) == nil {
			t.Fatalf("request %d was refused", n)
		}
		x.Release(c)
		for _, r := range x.ranges {
			if len(r.bytes) > maxLeaseRanges || x.rangeCount > maxSessionRanges+maxExtraRanges {
				t.Fatalf("a lease has %d of %d ranges", len(r.bytes), x.rangeCount)
			}
		}
	}
	if x.End(1); x.rangeCount != 0 || len(x.ranges) != 0 {
		t.Errorf("%d ranges are left", x.rangeCount)
	}
}

// G3: no byte is ever granted to two sessions.
func TestRandomClaimsOnRanges(t *testing.T) {
	const sessions, size = 4, 24
	for seed := range uint64(200) {
		x, random := newTable(sessions), rand.New(rand.NewPCG(seed, 0))
		var queued []*Claim
		granted := map[proto.SessionID]byterange.Set{}
		finish := func(c *Claim) bool {
			if !c.IsGranted() {
				return false
			}
			defer x.Release(c)
			if !x.HoldsRanges(c.Session, 7) {
				granted[c.Session] = nil
			}
			got := x.AcquireRanges(c, c.bytes, everyOther(random.Uint64N(size))[:4], c.gap)
			granted[c.Session] = granted[c.Session].Union(got)
			for id, bytes := range granted {
				if id != c.Session && x.HoldsRanges(id, 7) && slices.ContainsFunc(got, bytes.Overlaps) {
					t.Fatalf("seed %d: session %d got %v, and session %d has %v", seed, c.Session, got, id, bytes)
				}
			}
			return true
		}
		for range 300 {
			switch id, dice := proto.SessionID(1+random.IntN(sessions)), random.IntN(4); {
			case dice == 0:
				queued = append(queued, claimByte(x, id, 7, random.Uint64N(size), random.IntN(4) == 0))
			case dice == 1:
				queued = slices.DeleteFunc(queued, func(c *Claim) bool { return random.IntN(2) == 0 && finish(c) })
			default:
				answers(x, id)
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
