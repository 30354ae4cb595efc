package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/render"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// MastersCommand returns 'distrifs masters'.
func MastersCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "masters list | remove ADDR | transfer ADDR",
		Short: "List the masters, remove one, or move the leadership",
		Args:  cli.Args(0, 2),
		Long: `Show or change the group of masters. ADDR is an address from 'list', or a name for it.

  list      show each master's role and how many log records it lacks; without a leader,
            show what a member knows and why there is none
  remove    take a master out of the group for good; its process then exits
  transfer  make a master the leader

To add a master, start 'distrifs-master --join'.`,
		Example: `distrifs masters list
distrifs masters transfer 10.0.0.2:9420
distrifs masters remove 10.0.0.1:9420`,
	}
	asJSON := c.Flags().Bool("json", false, "print the list as JSON")
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		args = cli.OrDefault(args, "list")
		verb := args[0]
		switch {
		case verb != "list" && verb != "remove" && verb != "transfer":
			return cli.Usagef("unknown action %q: expected list, remove or transfer", verb)
		case verb == "list" && len(args) > 1:
			return cli.Usagef("unexpected argument %q", args[1])
		case verb != "list" && len(args) == 1:
			return cli.Usagef("missing argument after %q: expected ADDR", verb)
		case verb != "list":
			var err error
			if args[1], err = cli.ParseAddress(args[1], cli.MasterPort); err != nil {
				return cli.Usagef("%v", err)
			}
		}
		conn, err := control.Dial(ctx, *master)
		if err != nil {
			return err
		}
		defer conn.Close()
		switch verb {
		case "list":
			err = listMasters(ctx, os.Stdout, conn.Conn, *asJSON)
		case "remove":
			err = removeMaster(ctx, os.Stdout, conn.Conn, memberAddress(ctx, conn.Conn, args[1]))
		default:
			err = transferLeadership(ctx, os.Stdout, conn.Conn, memberAddress(ctx, conn.Conn, args[1]))
		}
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case control.IsUnimplemented(err):
			return fmt.Errorf("the master at %s predates groups of masters; upgrade it first", output.Printable(conn.Target()))
		case proto.ToFailure(err).Op != "":
			return err
		}
		return fmt.Errorf("masters %s: %w", verb, err)
	})
	return c
}

func listMasters(ctx context.Context, w io.Writer, conn *leader.Conn, asJSON bool) error {
	reply, err := conn.List(ctx)
	if err != nil {
		return err
	}
	if asJSON {
		encoder := json.NewEncoder(w)
		encoder.SetIndent("", "  ")
		return encoder.Encode(output.Object(reply.ProtoReflect()))
	}
	if err := render.Masters(w, reply.Masters); err != nil || reply.NoLeader == "" {
		return err
	}
	_, err = fmt.Fprintf(w, "NO LEADER: %s\n", output.Printable(reply.NoLeader))
	return err
}

func removeMaster(ctx context.Context, w io.Writer, conn *leader.Conn, address string) error {
	wasMember, sent := false, false
	err := control.Mutate(ctx, conn, func(ctx context.Context) error {
		if !sent {
			// Tells a mistyped address from a member that an unanswered attempt has removed.
			group, err := pb.NewMastersClient(conn).List(ctx, &pb.ListMastersRequest{})
			if err != nil {
				return err
			}
			wasMember = control.FindMaster(group.Masters, address) != nil
		}
		_, err := pb.NewMastersClient(conn).Remove(ctx, &pb.RemoveMasterRequest{Address: address})
		if sent && wasMember && proto.KindOf(proto.FromStatus(err)) == proto.NotFound {
			return nil
		}
		sent = true
		return err
	})
	if err == nil {
		_, err = fmt.Fprintf(w, "master %s is removed; its directory cannot be used again\n", output.Printable(address))
	}
	return err
}
