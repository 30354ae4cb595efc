package control

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// QueryLimit is how long a report waits for a leader and its answer. It spans a few elections.
const QueryLimit = 8 * time.Second

// mutationLimit bounds the retries of a mutation. It spans several elections.
const mutationLimit = 15 * time.Second

// Query repeats a call while the leader is unavailable, for at most limit.
func Query[R any](ctx context.Context, conn *leader.Conn, limit time.Duration, call func(context.Context) (*R, error)) (reply *R, err error) {
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var last error
	for delays := backoff.Reconnect.Start(); ; {
		err = conn.Await(limited)
		rerouted := conn.Changed()
		if err == nil {
			reply, err = call(limited)
			err = proto.FromStatus(err)
		}
		switch kind := proto.KindOf(err); {
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case errors.Is(err, proto.ErrUnimplemented):
			return nil, fmt.Errorf("the master at %s is too old for this command; upgrade it first", output.Printable(conn.Target()))
		case errors.Is(err, proto.ErrNotMaster):
			return nil, notMaster(conn)
		case kind != proto.Unavailable && kind != proto.Timeout:
			return reply, err
		case kind == proto.Unavailable || last == nil:
			last = err
		}
		if delays.WaitUnless(limited, rerouted) != nil {
			return nil, fmt.Errorf("no answer from %s within %v: %w%s", output.Printable(conn.Target()), limit, last, dialHint(last))
		}
	}
}

// Status queries the cluster's status.
func Status(ctx context.Context, conn *leader.Conn) (*pb.StatusReply, error) {
	return Query(ctx, conn, QueryLimit, func(ctx context.Context) (*pb.StatusReply, error) {
		return pb.NewMasterClient(conn).Status(ctx, &pb.StatusRequest{})
	})
}

// Activity queries the cluster's load and recent events.
func Activity(ctx context.Context, conn *leader.Conn) (*pb.ActivityReply, error) {
	return Query(ctx, conn, QueryLimit, func(ctx context.Context) (*pb.ActivityReply, error) {
		return pb.NewMonitorClient(conn).Activity(ctx, &pb.ActivityRequest{})
	})
}

// Mutate repeats attempt while it fails with Unavailable, for at most mutationLimit.
func Mutate(ctx context.Context, conn *leader.Conn, attempt func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, mutationLimit)
	defer cancel()
	var last error
	for delays := backoff.Reconnect.Start(); ; {
		err := conn.Await(ctx)
		rerouted := conn.Changed()
		if err == nil {
			err = proto.FromStatus(attempt(ctx))
		}
		switch kind := proto.KindOf(err); {
		case errors.Is(err, proto.ErrNotMaster):
			return notMaster(conn)
		case kind == proto.Unavailable || kind == proto.Timeout && last == nil:
			last = err
		case kind != proto.Timeout:
			return err
		}
		if delays.WaitUnless(ctx, rerouted) != nil {
			return fmt.Errorf("not confirmed within %v: %w%s", mutationLimit, last, dialHint(last))
		}
	}
}

// Stream starts a long call again if a change of leader ends it, while repeatable is true. Unlike
// in Query, limit does not cover the call itself: it counts from the first failure.
func Stream[R any](ctx context.Context, limit time.Duration, repeatable func() bool, call func() (R, error)) (R, error) {
	result, err := call()
	waiting, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for delays := backoff.Reconnect.Start(); proto.KindOf(err) == proto.Unavailable && repeatable() && delays.Wait(waiting) == nil; {
		result, err = call()
	}
	return result, err
}

func notMaster(conn *leader.Conn) error {
	return &proto.Error{Kind: proto.Unavailable, Op: "connect to master", Subject: output.Printable(conn.Target()), Err: proto.ErrNotMaster}
}

// dialHint is the advice that follows err if no connection could be made.
func dialHint(err error) string {
	if _, ok := errors.AsType[proto.DialError](err); ok {
		return "; check the address and that the master is running"
	}
	return ""
}
