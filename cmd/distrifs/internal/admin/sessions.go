package admin

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/render"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// endLimit bounds the wait for a session's end. It far exceeds the usual session timeouts.
const endLimit = 10 * time.Minute

// SessionsCommand returns 'distrifs sessions'.
func SessionsCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "sessions",
		Short: "List the clients' sessions, or end or limit one",
		Long:  "Every mount and program that uses the cluster has a session. The default action is 'list'.",
	}
	asJSON, limits := output.JSONFlag(c), limitFlags(c.Flags())
	list := cli.Run(func(ctx context.Context, _ []string) error {
		return control.WithLeader(ctx, *master, func(conn *leader.Conn) error { return listSessions(ctx, conn, *asJSON) })
	})
	end := cli.Run(func(ctx context.Context, args []string) error {
		id, err := parseSession(args[0])
		if err != nil {
			return err
		}
		return control.WithLeader(ctx, *master, func(conn *leader.Conn) error { return endSession(ctx, conn, id, *asJSON) })
	})
	limit := cli.Run(func(ctx context.Context, args []string) error {
		id, err := parseSession(args[0])
		if err != nil {
			return err
		} else if limits() == nil {
			return cli.Usagef("missing limit: expected --read, --write or --ops")
		}
		return control.WithLeader(ctx, *master, func(conn *leader.Conn) error { return limitSession(ctx, conn, id, limits(), *asJSON) })
	})
	cli.AddActions(c, cli.Action{Flags: "json", ReadOnly: true, Run: list}, cli.Action{
		Use: "list", Flags: "json", ReadOnly: true, Run: list,
		Short:   "List the sessions",
		Long:    "List the sessions of mounts and programs. 'distrifs locks' shows which session holds a lock.",
		Example: "distrifs sessions list",
	}, cli.Action{
		Use: "end ID", Flags: "json", Run: end,
		Short: "End a session, to free its locks and open files",
		Long: `Stop renewing a session and wait until its leases have run out: the master's lease
time, or its session timeout for a client without leases. The session then ends as if it had
expired. A client that is still running opens a new one; to keep a client out of a secure
cluster, revoke its identity.`,
		Example: "distrifs sessions end 17",
	}, cli.Action{
		Use: "limit ID", Flags: "read write ops json", Run: limit,
		Short: "Slow a mount down",
		Long: `Slow a mount down, at once. Limits that are not given stay as they are. The mount
enforces them itself, and keeps them until it is unmounted.`,
		Example: "distrifs sessions limit 17 --write 50MiB/s --ops 2000",
	})
	return c
}

func parseSession(text string) (uint64, error) {
	id, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, cli.Usagef("invalid session %q: expected a number from 'distrifs sessions list'", text)
	}
	return id, nil
}

func listSessions(ctx context.Context, conn *leader.Conn, asJSON bool) error {
	status, err := control.Status(ctx, conn)
	switch {
	case err != nil:
		return err
	case asJSON:
		return output.WriteJSON(os.Stdout, map[string]any{"sessions": output.Object(status.ProtoReflect())["sessions"]})
	}
	return render.Sessions(os.Stdout, status.Sessions)
}

func endSession(ctx context.Context, conn *leader.Conn, id uint64, asJSON bool) error {
	status, err := control.Status(ctx, conn)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(status.Sessions, func(s *pb.SessionStatus) bool { return s.Session == id })
	if i < 0 {
		return fmt.Errorf("there is no session %d; see 'distrifs sessions list'", id)
	}
	if !asJSON {
		fmt.Printf("ending session %d of %s; waiting for its leases to run out\n", id, output.Printable(status.Sessions[i].Client))
	}
	_, err = control.Query(ctx, conn, endLimit, func(ctx context.Context) (*pb.EndSessionReply, error) {
		return pb.NewMonitorClient(conn).EndSession(ctx, &pb.EndSessionRequest{Session: id})
	})
	switch {
	case err != nil && proto.KindOf(err) != proto.NotFound: // it has ended meanwhile
		return err
	case asJSON:
		return output.WriteJSON(os.Stdout, map[string]any{"ended": id})
	}
	_, err = fmt.Printf("session %d has ended\n", id)
	return err
}
