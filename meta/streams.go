package meta

import (
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/meta/internal/freshness"
	"github.com/distrifs/distrifs/meta/internal/writeback"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

var errDeposed = proto.E(proto.Unavailable, "", "", "this master is no longer the leader")

// confirmed makes a stream send a message only if this master still led after it was produced.
func confirmed[R any](t *term, stream grpc.ServerStreamingServer[R]) grpc.ServerStreamingServer[R] {
	return confirmedStream[R]{stream, t}
}

type confirmedStream[R any] struct {
	grpc.ServerStreamingServer[R]
	term *term
}

func (s confirmedStream[R]) Send(message *R) error {
	if !s.term.store.Leadership().Confirm() {
		return errDeposed
	}
	return s.ServerStreamingServer.Send(message)
}

// guarded is confirmed for a stream in both directions. Given a guard, it also holds or refuses each
// received message as unary does a call.
func guarded[Q, R any](t *term, stream grpc.BidiStreamingServer[Q, R], guard *freshness.Guard) grpc.BidiStreamingServer[Q, R] {
	return guardedStream[Q, R]{confirmed[R](t, stream), stream.Recv, guard}
}

type guardedStream[Q, R any] struct {
	grpc.ServerStreamingServer[R]
	receive func() (*Q, error)
	guard   *freshness.Guard
}

func (s guardedStream[Q, R]) Recv() (*Q, error) {
	message, err := s.receive()
	if err == nil && s.guard != nil {
		err = s.guard.Await(s.Context())
	}
	if err != nil {
		return nil, err
	}
	return message, nil
}

// localWriteBack is the write-back stream of a client on the leader's host. An operation that is
// merely received is in the memory of both, so the loss of that one host would lose it although
// the other masters continue. While they are on other hosts, it counts only once it is durable.
type localWriteBack struct {
	writeback.Conn
	spansHosts func() bool
}

func (s localWriteBack) Recv() (*pb.ChangesBehind, error) {
	batch, err := s.Conn.Recv()
	if err == nil && batch.TellReceived && s.spansHosts() {
		batch.TellReceived, batch.TellDurable = false, true
	}
	return batch, err
}

func (s localWriteBack) Send(progress *pb.DurableBehind) error {
	if s.spansHosts() {
		progress.Received = progress.Durable
	}
	return s.Conn.Send(progress)
}
