package writeback

import (
	"context"
	"time"

	"golang.org/x/time/rate"

	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// healthyAfter is how long a stream must have lasted for its break to reset the backoff.
const healthyAfter = time.Second

const op = "write back metadata"

var errRejected = proto.E(proto.Unavailable, op, "", "the master rejected an operation")

// stream is the part of pb.Master_ChangeBehindClient that the queue uses.
type stream interface {
	Send(*pb.ChangesBehind) error
	Recv() (*pb.DurableBehind, error)
}

// Run streams the queue to the master until ctx ends or the session is closed. It opens no stream
// before the first Append. cache and files learn of operations that the master rejects.
func (q *Queue) Run(ctx context.Context, sessions *session.Manager, cache Cache, files Files) {
	select {
	case <-q.used:
	case <-ctx.Done():
	}
	delays, log := backoff.Reconnect.Start(), &rate.Sometimes{Interval: backoff.ReconnectLogInterval}
	for ctx.Err() == nil {
		began := time.Now()
		s, err := sessions.Latest(ctx)
		if proto.KindOf(err) == proto.Unauthenticated { // until it has credentials, or for good
			q.setRefusal(err)
			_ = delays.Wait(ctx) // the loop checks ctx
			continue
		}
		if err != nil {
			return
		}
		q.setRefusal(nil)
		rerouted := sessions.Rerouted()
		err = q.serve(ctx, sessions.Master(), s, cache, files)
		if err == errRejected { // the queue is shorter, so this cannot spin
			continue
		}
		if ctx.Err() != nil || sessions.Closing() { // a goodbye ends this stream too
			return
		}
		if proto.KindOf(err) == proto.SessionExpired {
			_ = sessions.Verify(ctx, s) // fails only if ctx ends
		}
		if time.Since(began) > healthyAfter {
			delays, log = backoff.Reconnect.Start(), &rate.Sometimes{Interval: backoff.ReconnectLogInterval}
		}
		log.Do(func() { q.logger.Warn("metadata write-back stream broke; resending", "error", err) })
		_ = delays.WaitUnless(ctx, rerouted) // likewise
	}
}

func (q *Queue) setRefusal(err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.refusal = err
	q.wake()
}

// serve opens one stream and handles its acknowledgements until it breaks.
func (q *Queue) serve(ctx context.Context, master pb.MasterClient, s *session.Session, cache Cache, files Files) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := master.ChangeBehind(ctx)
	if err != nil {
		return proto.FromStatus(err)
	}
	q.mu.Lock()
	round := q.round
	q.mu.Unlock()
	sendErr := stream.Send(&pb.ChangesBehind{Session: uint64(s.ID())})
	reply, err := stream.Recv() // has the reason if Send failed
	if err == nil {
		err = sendErr
	}
	if err != nil {
		return proto.FromStatus(err)
	}
	if s.Expired() || !q.attach(stream, round, reply) {
		return proto.E(proto.Unavailable, op, "", "the session or the queue changed while the stream was opened")
	}
	defer q.detach(stream)
	for {
		if reply, err = stream.Recv(); err != nil {
			return proto.FromStatus(err)
		}
		switch {
		case !q.receive(round, reply):
			return proto.E(proto.Unavailable, op, "", "the queue was reset")
		case reply.Failed == 0:
		case proto.Kind(reply.Kind) == proto.SessionExpired: // the recovery replays the operations
			return proto.E(proto.SessionExpired, op, "", "")
		default:
			q.reject(round, cache, files, &proto.Error{Kind: proto.Kind(reply.Kind), Op: op, Detail: reply.Detail})
			return errRejected
		}
	}
}

// attach starts sending on a new stream, after the operations that its first reply calls durable.
func (q *Queue) attach(stream stream, round uint64, first *pb.DurableBehind) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.sending { // on the broken stream
		q.changed.Wait()
	}
	if q.round != round || first.Durable < q.acked[durable] || first.Durable > q.last().sequence {
		return false
	}
	q.sent, q.acked[received] = q.acked[durable], q.acked[durable]
	q.acknowledge(first)
	q.stream = stream
	q.requested, q.request = [2]uint64{}, [2]bool{true, true} // for waiters from before the break
	q.flush()
	return true
}

func (q *Queue) detach(stream stream) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.stream == stream {
		q.stream = nil
	}
}

// receive applies a reply unless the queue was dropped since the stream was opened.
func (q *Queue) receive(round uint64, reply *pb.DurableBehind) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.round == round {
		q.acknowledge(reply)
	}
	return q.round == round
}
