package admin

import (
	"context"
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
		Use:   "masters",
		Short: "List the masters, remove one, or move the leadership",
		Long: `Show or change the group of masters. The default action is 'list'.
To add a master, use 'distrifs setup --join' or 'distrifs-master --join'.`,
	}
	asJSON := output.JSONFlag(c)
	list := cli.Run(func(ctx context.Context, _ []string) error {
		return withGroup(ctx, *master, "list", func(conn *leader.Conn) error { return listMasters(ctx, os.Stdout, conn, *asJSON) })
	})
	onMember := func(action func(context.Context, io.Writer, *leader.Conn, string) error) cli.RunFunc {
		return func(c *cobra.Command, args []string) error {
			address, err := cli.ParseAddress(args[0], cli.MasterPort)
			if err != nil {
				return cli.Usagef("%v", err)
			}
			return withGroup(c.Context(), *master, c.Name(), func(conn *leader.Conn) error {
				return action(c.Context(), os.Stdout, conn, memberAddress(c.Context(), conn, address))
			})
		}
	}
	cli.AddActions(c, cli.Action{Flags: "json", ReadOnly: true, Run: list}, cli.Action{
		Use: "list", Flags: "json", ReadOnly: true, Run: list,
		Short: "List the masters",
		Long: `Show each master's role and how many log records it lacks. Without a leader, show what a
member knows and why there is none.`,
		Example: "distrifs masters list",
	}, cli.Action{
		Use: "remove ADDR", Ignores: "json", Run: onMember(RemoveMaster),
		Short: "Remove a master",
		Long: `Take a master out of the group for good. Its process then exits.
ADDR is an address from 'masters list', or a name for it.`,
		Example: "distrifs masters remove 10.0.0.1:9420",
	}, cli.Action{
		Use: "transfer ADDR", Ignores: "json", Run: onMember(TransferLeadership),
		Short:   "Move the leadership",
		Long:    "Make a master the leader. ADDR is an address from 'masters list', or a name for it.",
		Example: "distrifs masters transfer 10.0.0.2:9420",
	})
	return c
}

// withGroup calls use with a connection to the masters, and explains its error.
func withGroup(ctx context.Context, master, verb string, use func(*leader.Conn) error) error {
	conn, err := control.Dial(ctx, master)
	if err != nil {
		return err
	}
	defer conn.Close()
	switch err = use(conn.Conn); {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case proto.ToFailure(err).Op != "":
		return err
	}
	return fmt.Errorf("masters %s: %w", verb, err)
}

func listMasters(ctx context.Context, w io.Writer, conn *leader.Conn, asJSON bool) error {
	reply, err := conn.List(ctx)
	if err != nil {
		return err
	}
	if asJSON {
		return output.WriteJSON(w, output.Object(reply.ProtoReflect()))
	}
	if err := render.Masters(w, reply.Masters); err != nil || reply.NoLeader == "" {
		return err
	}
	_, err = fmt.Fprintf(w, "NO LEADER: %s\n", output.Printable(reply.NoLeader))
	return err
}

// RemoveMaster takes a member out of the group, and says what has become of its identity.
func RemoveMaster(ctx context.Context, w io.Writer, conn *leader.Conn, address string) error {
	wasMember, sent := false, false
	var reply *pb.RemoveMasterReply
	err := control.Mutate(ctx, conn, func(ctx context.Context) error {
		if !sent {
			// Tells a mistyped address from a member that an unanswered attempt has removed.
			group, err := pb.NewMastersClient(conn).List(ctx, &pb.ListMastersRequest{})
			if err != nil {
				return err
			}
			wasMember = control.FindMaster(group.Masters, address) != nil
		}
		var err error
		reply, err = pb.NewMastersClient(conn).Remove(ctx, &pb.RemoveMasterRequest{Address: address})
		if sent && wasMember && proto.KindOf(proto.FromStatus(err)) == proto.NotFound {
			return nil
		}
		sent = true
		return err
	})
	if err != nil {
		return err
	}
	text := fmt.Sprintf("master %s is removed; its directory cannot be used again\n", output.Printable(address))
	if name := reply.GetRevoked(); name != "" {
		text += fmt.Sprintf("its identity %q is revoked; if you keep its master.pem for restores, save another master's\n", name)
	} else if why := reply.GetNotRevoked(); why != "" {
		text += "its identity is still valid: " + output.Printable(why) + "\n"
	}
	_, err = io.WriteString(w, text)
	return err
}
