package writeback

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func entryOp(kind pb.ChangeBehind_Kind, ino, dir uint64, name string) *pb.ChangeBehind {
	return &pb.ChangeBehind{Kind: kind, Inode: ino, Parent: dir, Name: []byte(name)}
}

func TestOnlyDependentOperationsAreLost(t *testing.T) {
	type ops = []*pb.ChangeBehind
	create := func(ino, dir uint64, name string) *pb.ChangeBehind {
		return entryOp(pb.ChangeBehind_MAKE, ino, dir, name)
	}
	unlink := func(ino uint64, name string) *pb.ChangeBehind { return entryOp(pb.ChangeBehind_UNLINK, ino, 1, name) }
	commit := func(ino uint64) *pb.ChangeBehind { return entryOp(pb.ChangeBehind_COMMIT, ino, 0, "") }
	rename := func(ino uint64, from, to string, replaced uint64) *pb.ChangeBehind {
		op := entryOp(pb.ChangeBehind_RENAME, ino, 1, from)
		op.NewParent, op.NewName, op.Replaced = 1, []byte(to), replaced
		return op
	}
	for name, c := range map[string]struct{ lost, kept ops }{
		"a commit":                 {ops{commit(7), commit(7)}, ops{create(8, 1, "a"), commit(8), unlink(9, "b")}},
		"an incomplete new file":   {ops{commit(7), rename(7, "tmp", "a", 8)}, ops{commit(8), create(9, 1, "b")}},
		"a directory and its tree": {ops{create(7, 1, "d"), create(8, 7, "e"), create(9, 8, "f"), commit(9)}, ops{create(10, 1, "e")}},
		"a name that stays taken":  {ops{rename(7, "a", "b", 0), create(8, 1, "a"), unlink(8, "a")}, ops{commit(7), create(9, 7, "a")}},
		"the last link":            {ops{entryOp(pb.ChangeBehind_LINK, 7, 1, "b"), unlink(7, "a")}, ops{unlink(8, "c")}},
	} {
		kept, lost := withoutFirst(slices.Concat(c.lost, c.kept))
		if !slices.Equal(kept, c.kept) || !slices.Equal(lost, c.lost) {
			t.Errorf("%s: kept %v, lost %v", name, kept, lost)
		}
	}
}

func TestOperationsOutliveTheRejectionOfAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, o, out, done := newQueue(), &owner{}, &mutedStream{}, make(chan error, 1)
		mark := q.Append(entryOp(pb.ChangeBehind_COMMIT, 7, 0, ""), Changes{})
		const others = maxResent + 3
		for k := range uint64(others) {
			mark = q.Append(entryOp(pb.ChangeBehind_MAKE, 10+k, 2, string(rune('0'+k))), Changes{})
		}
		go func() { done <- q.AwaitReceived(t.Context(), 1, mark) }()
		q.reject(0, o, o, proto.NotFound)
		q.attach(out, 1, &pb.DurableBehind{})
		for batch, durable := range []uint64{maxResent, others} {
			time.Sleep(time.Second)
			synctest.Wait()
			if len(done) > 0 || len(out.sent) != batch+1 {
				t.Fatalf("before %d are durable: %d waits have ended, %d messages", durable, len(done), len(out.sent))
			}
			m := out.sent[batch]
			if m.Changes[0].Inode != 9+m.First || m.First-1+uint64(len(m.Changes)) != durable || !m.TellDurable {
				t.Fatalf("sent %v", m)
			}
			q.receive(1, &pb.DurableBehind{Durable: durable})
		}
		must(t, <-done)
		must(t, q.SyncDir(t.Context(), 2))
		if !slices.Equal(o.failed, []proto.InodeID{7}) {
			t.Errorf("failed: %v", o.failed)
		}
	})
}
