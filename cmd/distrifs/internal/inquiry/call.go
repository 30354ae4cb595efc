package inquiry

import (
	"context"
	"errors"
	"fmt"
	"io"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// withCluster connects to the cluster of the path in args, and finds that path in it. Without one it
// connects to master, and passes nil.
func withCluster(ctx context.Context, verb string, args []string, master string, run func(context.Context, *leader.Conn, *pb.Subtree) error) error {
	var below *pb.Subtree
	if len(args) > 0 {
		err := remote.Each(ctx, verb, args, master, remote.Follow, func(c *client.Client, l remote.Location) error {
			attr, err := c.Stat(ctx, l.Path)
			below, master = &pb.Subtree{Inode: uint64(attr.Inode), Path: []byte(remote.DisplayPath(l.Path))}, l.Master
			ctx = remote.WithCredentials(ctx, l)
			return err
		})
		if err != nil {
			return err
		}
	}
	return control.WithLeader(ctx, master, func(conn *leader.Conn) error { return run(ctx, conn, below) })
}

// receive passes the messages of a call to each. If the leader changes before the first, it starts again.
func receive[R any](ctx context.Context, conn *leader.Conn, open func() (grpc.ServerStreamingClient[R], error), each func(*R) error) error {
	begun := false
	_, err := control.Stream(ctx, control.QueryLimit, func() bool { return !begun }, func() (none struct{}, err error) {
		if err := control.RequireLeader(ctx, conn); err != nil {
			return none, err
		}
		stream, err := open()
		for err == nil {
			var message *R
			if message, err = stream.Recv(); err == nil {
				begun = true
				if err := each(message); err != nil {
					return none, err
				}
			}
		}
		if errors.Is(err, io.EOF) {
			return none, nil
		}
		return none, proto.FromStatus(err)
	})
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case begun && err != nil:
		return fmt.Errorf("the list is incomplete: %w", err)
	}
	return err
}
