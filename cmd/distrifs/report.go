package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// queryLimit is how long a report waits for a leader and its answer. It spans a few elections.
const queryLimit = 8 * time.Second

func jsonFlag(c *cobra.Command) *bool { return c.Flags().Bool("json", false, "print JSON") }

func writeJSON(w io.Writer, value any) error {
	encoder := json.NewEncoder(w)
	encoder.SetIndent("", "  ")
	return encoder.Encode(value)
}

// withLeader connects without a session, so that a report neither changes the cluster nor needs it
// to accept changes.
func withLeader(ctx context.Context, masters string, run func(*leader.Conn) error) error {
	conn, err := dialMasters(ctx, masters)
	if err != nil {
		return err
	}
	defer conn.Close()
	return run(conn.Conn)
}

// query repeats a call while the leader is unavailable, for at most limit.
func query[R any](ctx context.Context, conn *leader.Conn, limit time.Duration, call func(context.Context) (*R, error)) (reply *R, err error) {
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
		case predates(err):
			return nil, fmt.Errorf("the master at %s is too old for this command; upgrade it first", printable(conn.Target()))
		case errors.Is(err, proto.ErrNotMaster):
			return nil, notMaster(conn)
		case kind != proto.Unavailable && kind != proto.Timeout:
			return reply, err
		case kind == proto.Unavailable || last == nil:
			last = err
		}
		if delays.WaitUnless(limited, rerouted) != nil {
			return nil, fmt.Errorf("no answer from %s within %v: %w%s", printable(conn.Target()), limit, last, dialHint(last))
		}
	}
}

func queryStatus(ctx context.Context, conn *leader.Conn) (*pb.StatusReply, error) {
	return query(ctx, conn, queryLimit, func(ctx context.Context) (*pb.StatusReply, error) {
		return pb.NewMasterClient(conn).Status(ctx, &pb.StatusRequest{})
	})
}

func queryActivity(ctx context.Context, conn *leader.Conn) (*pb.ActivityReply, error) {
	return query(ctx, conn, queryLimit, func(ctx context.Context) (*pb.ActivityReply, error) {
		return pb.NewMonitorClient(conn).Activity(ctx, &pb.ActivityRequest{})
	})
}

// finishJSON prints the rows that a command has collected from its operands, even if some of them
// failed with err.
func finishJSON[T any](w io.Writer, asJSON bool, rows []T, err error) error {
	if !asJSON || err != nil && len(rows) == 0 {
		return err
	}
	return errors.Join(err, writeJSON(w, append([]T{}, rows...)))
}
