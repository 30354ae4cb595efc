package security

import (
	"context"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto/pb"
)

// IdentitiesCommand returns 'distrifs identities'.
func IdentitiesCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "identities",
		Short: "List the identities of a secure cluster, or revoke one",
		Long:  "Every 'distrifs join' makes an identity. The default action is 'list'.",
	}
	asJSON := output.JSONFlag(c)
	list := cli.Run(func(ctx context.Context, _ []string) error {
		return control.WithSecurity(ctx, *master, func(c control.SecurityClient) error { return listIdentities(ctx, c, *asJSON) })
	})
	revoke := cli.Run(func(ctx context.Context, args []string) error {
		if auth.HasToken(args[0]) {
			return cli.Usagef("that is a token, not the name of an identity; use 'distrifs token revoke'")
		}
		return control.WithSecurity(ctx, *master, func(c control.SecurityClient) error {
			reply, err := control.Call(ctx, c, c.RevokeIdentity, &pb.RevokeRequest{Name: args[0]})
			if err != nil {
				return err
			}
			advice := ""
			if reply.Role == string(auth.RoleMaster) {
				advice = "; it knows the CA's key, so run 'distrifs ca rotate' now"
			}
			_, err = fmt.Printf("identity %s (role %s) is revoked%s\n", output.Printable(args[0]), output.Printable(reply.Role), advice)
			return err
		})
	})
	cli.AddActions(c, cli.Action{Flags: "json", ReadOnly: true, Run: list}, cli.Action{
		Use: "list", Flags: "json", ReadOnly: true, Run: list,
		Short:   "List the identities",
		Long:    "Show each identity's name, role and limits, and its connections to the leader.",
		Example: "distrifs identities list",
	}, cli.Action{
		Use: "revoke NAME", Ignores: "json", Run: revoke,
		Short: "Revoke an identity",
		Long: `Refuse an identity for good, and end its connections.

A machine whose identity was revoked needs a new token, and 'distrifs join --force'. After
revoking a master, also run 'distrifs ca rotate', because masters know the CA's key.`,
		Example: "distrifs identities revoke client-laptop",
	})
	return c
}

func listIdentities(ctx context.Context, c control.SecurityClient, asJSON bool) error {
	reply, err := control.Call(ctx, c, c.ListIdentities, &pb.ListIdentitiesRequest{})
	if err != nil {
		return err
	}
	if asJSON {
		return output.WriteJSON(os.Stdout, output.Object(reply.ProtoReflect()))
	}
	table := output.Table(os.Stdout)
	fmt.Fprint(table, "name\trole\tlimits\tjoined\tstate\n")
	for _, id := range reply.Identities {
		state := "not connected"
		if id.Revoked != 0 {
			state = "REVOKED " + unixTimeText(id.Revoked)
		} else if id.Connections > 0 {
			state = "connected"
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\n", output.Printable(id.Name), output.Printable(id.Role), exportText(id.Export), unixTimeText(id.Joined), state)
	}
	return table.Flush()
}
