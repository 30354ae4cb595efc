package leases

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/byterange"
	"github.com/distrifs/distrifs/proto"
)

// The lists agree with a plain map while sessions get, widen and return leases on a few inodes.
func TestHoldersAgreeWithAMap(t *testing.T) {
	const sessions, inodes = 12, 3
	type key struct {
		id  proto.SessionID
		ino proto.InodeID
	}
	x, random := newTable(sessions), rand.New(rand.NewPCG(1, 2))
	whole := map[key]bool{} // false: a search lease
	for range 20_000 {
		k := key{proto.SessionID(1 + random.IntN(sessions)), proto.InodeID(1 + random.IntN(inodes))}
		switch random.IntN(5) {
		case 0:
			whole[k] = x.Grant(k.id, k.ino, Shared) == Shared
		case 1:
			whole[k] = x.GrantSearch(k.id, k.ino) && whole[k]
		default:
			x.Return(k.id, 0, None, []proto.InodeID{k.ino})
			answers(x, k.id)
			delete(whole, k)
		}
		cached := false
		for id := proto.SessionID(1); id <= sessions; id++ {
			isWhole, held := whole[key{id, k.ino}]
			if l := x.find(id, k.ino); held != (l != nil) || held && (l.has(bitPartial) == isWhole || x.leases.at(x.placeOf(l)) != l) {
				t.Fatalf("session %d has %+v; held %v, whole %v", id, l, held, isWhole)
			}
			cached = cached || isWhole && id != k.id
		}
		if x.CachedByOthers(k.id, k.ino) != cached || len(x.byInode)+len(x.before) != len(whole) {
			t.Fatalf("cached by others: want %v; %d and %d entries for %d leases", cached, len(x.byInode), len(x.before), len(whole))
		}
	}
}

// A change of a directory's entries finds the whole leases among search leases, also one that was
// widened, and waits for the last of them.
func TestChangeOfEntriesAwaitsEveryWholeLease(t *testing.T) {
	x := newTable(6)
	x.Grant(1, 7, Shared)
	for id := proto.SessionID(2); id <= 5; id++ {
		x.GrantSearch(id, 7)
	}
	x.Grant(3, 7, Shared)
	x.Grant(5, 7, Shared)
	c := scoped(x, 6, Write, Entries)
	for _, id := range []proto.SessionID{2, 4, 1, 5, 3} {
		if c.IsGranted() {
			t.Fatalf("granted before session %d has answered", id)
		}
		if recalled := len(answers(x, id)) > 0; recalled != (id%2 == 1) {
			t.Errorf("session %d was recalled: %v", id, recalled)
		}
	}
	if !c.IsGranted() {
		t.Error("it still waits")
	}
}

// The previous leader may have had more memory, and so a higher limit.
func TestRestoreExceedsTheLimitOfAll(t *testing.T) {
	x := New(Limits{Held: 1, HeldBySession: 10}, time.Now)
	x.Open(1)
	if !x.Restore(1, 7) || !x.Restore(1, 8) || !x.RestoreRanges(1, 9, byterange.Set{{End: 1}}, false) {
		t.Error("a lease with unwritten changes was refused")
	}
}

// A holder is asked once for all that a reader, and a writer after it, need of it.
func TestOneRecallServesTheQueue(t *testing.T) {
	x := newTable(4)
	x.Grant(1, 7, Exclusive)
	next, reader, last := claims(x, 2, Own, 7), claims(x, 3, Read, 7), claims(x, 4, Own, 7)
	answers(x, 1)
	x.Acquire(next)
	x.Release(next)
	if recalls := answers(x, 2); len(recalls) != 1 || recalls[0].Keep != None || !reader.IsGranted() {
		t.Fatalf("recalls %v; the reader may go on: %v", recalls, reader.IsGranted())
	}
	if x.Release(reader); !last.IsGranted() {
		t.Error("the writer still waits")
	}
}
