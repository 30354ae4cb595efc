package wire

import (
	"context"
	"errors"
	"io"

	"github.com/distrifs/distrifs/proto"
)

// Receiver is the receiving half of a gRPC stream.
type Receiver[T any] interface {
	Recv() (*T, error)
	Context() context.Context
}

// Receive lets a handler select on a stream. Its goroutine ends when the stream breaks, which gRPC
// ensures once the handler has returned. It always reports that on broken.
func Receive[T any](stream Receiver[T]) (messages <-chan *T, broken <-chan error) {
	received, failed := make(chan *T), make(chan error, 1)
	go func() {
		for {
			message, err := stream.Recv()
			if err != nil {
				failed <- err
				return
			}
			select {
			case received <- message:
			case <-stream.Context().Done():
				failed <- stream.Context().Err()
				return
			}
		}
	}()
	return received, failed
}

// EndOfStream is a handler's result for a receive error: nil if the peer closed the stream.
func EndOfStream(err error) error {
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// Stopping is the error for a request that the end of the term interrupts. Peers retry it.
func Stopping(op string) error {
	return proto.E(proto.Unavailable, op, "", "the master is being stopped")
}

// IsTransient reports whether the failure of an operation says nothing about its subject.
func IsTransient(err error) bool {
	kind := proto.KindOf(err)
	return kind == proto.Unavailable || kind == proto.Interrupted || kind == proto.Timeout
}
