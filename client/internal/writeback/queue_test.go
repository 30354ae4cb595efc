package writeback

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/proto/pb"
)

// promptStream acknowledges a message before Send returns.
type promptStream struct {
	stream
	q *Queue
}

func (s promptStream) Send(message *pb.ChangesBehind) error {
	s.q.mu.Lock()
	defer s.q.mu.Unlock()
	reply := &pb.DurableBehind{Received: message.First - 1 + uint64(len(message.Changes))}
	if message.TellDurable {
		reply.Durable = reply.Received
	}
	s.q.acknowledge(reply)
	return nil
}

func TestAcknowledgementDuringSendIsNotMissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newQueue()
		q.stream = promptStream{q: q}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		must(t, q.AwaitReceived(ctx, 1, q.Append(&pb.ChangeBehind{}, Changes{})))
		must(t, q.Drain(ctx))
		q.Append(&pb.ChangeBehind{}, Changes{})
		must(t, q.Drain(ctx))
	})
}

// The batch delay counts from the first unsent operation, not from an earlier one.
func TestBatchDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, out := newQueue(), &mutedStream{}
		q.stream = out
		wantSent := func(n int) {
			t.Helper()
			synctest.Wait()
			q.mu.Lock()
			defer q.mu.Unlock()
			if len(out.sent) != n {
				t.Errorf("%d messages, not %d", len(out.sent), n)
			}
		}
		q.Append(&pb.ChangeBehind{}, Changes{})
		time.Sleep(batchDelay - 1)
		q.Expedite()
		q.Append(&pb.ChangeBehind{}, Changes{})
		time.Sleep(batchDelay - 1)
		wantSent(1)
		time.Sleep(time.Nanosecond)
		wantSent(2)
	})
}

// mutedStream takes messages and answers none.
type mutedStream struct {
	stream
	sent []*pb.ChangesBehind
}

func (s *mutedStream) Send(message *pb.ChangesBehind) error {
	s.sent = append(s.sent, message)
	return nil
}

// While new files are closed unchanged, a creation is sent before its close, unless a message is in
// flight.
func TestCreatesAreSentEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // no time passes
		q, out := newQueue(), &mutedStream{}
		q.stream = out
		arrive := func(sequence uint64) {
			q.mu.Lock()
			defer q.mu.Unlock()
			q.acknowledge(&pb.DurableBehind{Received: sequence})
		}
		q.Append(&pb.ChangeBehind{}, Changes{})
		q.Created()
		if len(out.sent) != 0 {
			t.Fatal("it was sent though files may well be written to")
		}
		q.ClosedNew(true)
		q.Created()
		if len(out.sent) != 1 || !out.sent[0].TellReceived || len(out.sent[0].Changes) != 1 {
			t.Fatalf("sent %v", out.sent)
		}
		q.Append(&pb.ChangeBehind{}, Changes{})
		q.Created()
		if len(out.sent) != 1 {
			t.Fatal("it did not wait for what is on its way")
		}
		arrive(1)
		q.Created()
		if len(out.sent) != 2 {
			t.Fatal("it waited for what had arrived")
		}
		arrive(2)
		q.ClosedNew(false)
		q.Append(&pb.ChangeBehind{}, Changes{})
		q.Created()
		if len(out.sent) != 2 {
			t.Fatal("a file that is written to was sent twice")
		}
	})
}
