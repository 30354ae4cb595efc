package writeback

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func newQueue() *Queue { return New(time.Minute, slog.New(slog.DiscardHandler)) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// owner is a cache and a table of open files that records what it is told.
type owner struct {
	discards int
	failed   []proto.InodeID
}

func (o *owner) DiscardExclusive(abort func() bool) {
	if abort() {
		o.discards++
	}
}

func (o *owner) Fail(ino proto.InodeID, _ error) bool {
	o.failed = append(o.failed, ino)
	return false
}

func TestRejectionIsReportedOnce(t *testing.T) {
	q, o := newQueue(), &owner{}
	q.Append(&pb.ChangeBehind{Inode: 7, Parent: 2}, Changes{})
	q.Append(&pb.ChangeBehind{Inode: 7}, Changes{})
	q.reject(0, o, o, proto.NoSpace)
	q.reject(0, o, o, proto.IO) // from a stream of the dropped queue
	if o.discards != 1 || len(o.failed) != 2 {
		t.Errorf("%d discards, failed: %v", o.discards, o.failed)
	}
	must(t, q.SyncDir(t.Context(), 3))
	if first, second := q.SyncDir(t.Context(), 2), q.SyncDir(t.Context(), 2); first != proto.NoSpace || second != nil {
		t.Errorf("SyncDir: %v, then %v", first, second)
	}
	if first, second := q.SyncAll(t.Context()), q.SyncAll(t.Context()); first != proto.NoSpace || second != nil {
		t.Errorf("SyncAll after the loss for a closed file: %v, then %v", first, second)
	}
}

func TestWaitsOutlastAnUnreportedLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, done := newQueue(), make(chan error, 2)
		mark := q.Append(&pb.ChangeBehind{}, Changes{})
		go func() { done <- q.AwaitReceived(t.Context(), 1, mark) }()
		if ops, _ := q.Expire(); len(ops) != 1 {
			t.Fatalf("%d operations", len(ops))
		}
		go func() { done <- q.Drain(t.Context()) }()
		if synctest.Wait(); len(done) > 0 {
			t.Fatal("a wait ended before the loss was reported")
		}
		q.Reported(1)
		must(t, <-done)
		must(t, <-done)
	})
}

func TestNewStreamResendsWhatIsNotDurable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, old, next := newQueue(), &mutedStream{}, &mutedStream{}
		for ino := range uint64(3) {
			q.Append(&pb.ChangeBehind{Inode: ino + 1}, Changes{})
		}
		q.attach(old, 0, &pb.DurableBehind{})
		q.receive(0, &pb.DurableBehind{Received: 3})
		q.detach(old)
		if q.attach(next, 0, &pb.DurableBehind{Durable: 4}) {
			t.Fatal("accepted an acknowledgement of more than was sent")
		}
		q.attach(next, 0, &pb.DurableBehind{Durable: 1})
		if len(next.sent) != 1 || next.sent[0].First != 2 || len(next.sent[0].Changes) != 2 || !next.sent[0].TellDurable {
			t.Errorf("sent %v", next.sent)
		}
	})
}

func (*owner) LostCommit(proto.InodeID, error) {}
