package admin

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/spf13/pflag"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/internal/loadreport"
	"github.com/distrifs/distrifs/proto/pb"
)

// limitWait covers the master's wait for the mount, and a failover.
const limitWait = 20 * time.Second

// limitFlags adds the flags of 'sessions limit'. Its result returns nil if none was given.
func limitFlags(flags *pflag.FlagSet) (change func() *pb.LimitChange) {
	var read, write cli.RateLimit
	var ops cli.OpsLimit
	flags.Var(&read, "read", "bytes per second that programs may read; 0 removes the limit")
	flags.Var(&write, "write", "bytes per second that programs may write; 0 removes the limit")
	flags.Var(&ops, "ops", "calls per second that programs may make; 0 removes the limit")
	given := func(name string, value uint64) *uint64 {
		if !flags.Changed(name) {
			return nil
		}
		return &value
	}
	return func() *pb.LimitChange {
		c := &pb.LimitChange{ReadBytes: given("read", uint64(read)), WrittenBytes: given("write", uint64(write)), Calls: given("ops", uint64(ops))}
		if c.ReadBytes == nil && c.WrittenBytes == nil && c.Calls == nil {
			return nil
		}
		return c
	}
}

func limitSession(ctx context.Context, conn *leader.Conn, id uint64, change *pb.LimitChange, asJSON bool) error {
	reply, err := control.Query(ctx, conn, limitWait, func(ctx context.Context) (*pb.LimitSessionReply, error) {
		return pb.NewDiagnosisClient(conn).LimitSession(ctx, &pb.LimitSessionRequest{Session: id, Change: change})
	})
	switch {
	case err != nil:
		return err
	case !reply.Confirmed:
		return fmt.Errorf("the mount of session %d does not answer; the change applies when it does, unless the session expires or the leader changes first", id)
	case asJSON:
		return output.WriteJSON(os.Stdout, map[string]any{"session": id, "limits": output.Object(reply.Limits.ProtoReflect())})
	}
	_, err = fmt.Printf("limits of session %d: %s\n", id, loadreport.DescribeLimits(reply.Limits))
	return err
}
