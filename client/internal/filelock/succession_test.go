package filelock

import (
	"math/rand/v2"
	"slices"
	"testing"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestRecoverFindsWhatIsStillHeld(t *testing.T) {
	memory := make([]byte, 4096)
	successor := func() *Table {
		table := NewTable()
		table.Keep(succession.NewTable(memory, 48), nil)
		table.Recover()
		return table
	}
	table := successor()
	table.record(6, lock(1, fstypes.LockExclusive, 0, 9), false, nil)
	table.Expire()
	table.record(7, lock(1, fstypes.LockExclusive, 0, 29), false, nil)
	table.record(7, lock(1, fstypes.LockShared, 10, 19), false, nil)
	table.begin(7, lock(1, fstypes.LockNone, 20, 29)) // the master may have given that away
	for range 2 {
		table = successor()
		held := table.Of(7)
		if len(held) != 2 || held[0].End != 9 || fstypes.LockMode(held[1].Mode) != fstypes.LockShared || held[1].End != 19 {
			t.Errorf("held: %v", held)
		}
		if table.HasAny(6) || len(table.Lost(6)) != 1 {
			t.Error("a lock that had expired does not count as lost")
		}
	}
	if table.ForgetLost(); successor().Lost(6) != nil {
		t.Error("the lost lock is still recorded")
	}
}

// Each change updates only some of the records.
func TestRecordsFollowRandomChanges(t *testing.T) {
	memory, random := make([]byte, 1<<16), rand.New(rand.NewPCG(1, 2))
	table := NewTable()
	table.Keep(succession.NewTable(memory, 48), nil)
	for step := range 2000 {
		start := random.Uint64N(80)
		l := lock(1, fstypes.LockMode(random.IntN(3)), start, start+random.Uint64N(6))
		l.User = 1000
		before := table.begin(7, l)
		table.record(7, l, false, []error{nil, nil, nil, proto.Timeout, proto.Conflict}[random.IntN(5)])
		if random.IntN(20) == 0 {
			table.undo(7, l, before)
		}
		successor := NewTable()
		successor.Keep(succession.NewTable(slices.Clone(memory), 48), nil)
		successor.Recover()
		if got, want := successor.Of(7), table.Of(7); !slices.EqualFunc(got, want, func(a, b *pb.Lock) bool { return protobuf.Equal(a, b) }) {
			t.Fatalf("step %d: recovered %v, want %v", step, got, want)
		}
	}
}
