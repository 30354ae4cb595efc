package security

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto/pb"
)

// tokenOptions are the flags of `distrifs token create`.
type tokenOptions struct {
	role, export, name           string
	readOnly, rootSquash, manage bool
	ttl                          time.Duration
	uses                         uint32
}

// TokenCommand returns 'distrifs token'.
func TokenCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "token",
		Short: "Create, list or revoke join tokens",
		Long: `A join token lets a machine get credentials with 'distrifs join'. Keep it as secret as a
password until it is used.`,
	}
	var o tokenOptions
	flags := c.Flags()
	flags.StringVar(&o.role, "role", "", "`role` of the identity: master, chunkserver, client, admin or viewer (required)")
	flags.StringVar(&o.export, "export", "", "limit a client to this existing `directory` of the cluster")
	flags.BoolVar(&o.readOnly, "read-only", false, "let a client change nothing")
	flags.BoolVar(&o.rootSquash, "root-squash", false, "treat a client's root as the user nobody")
	flags.BoolVar(&o.manage, "manage", false, "let a client manage the volumes in its --export")
	flags.DurationVar(&o.ttl, "ttl", time.Hour, "how long the token can be used")
	flags.Uint32Var(&o.uses, "uses", 1, "how many identities can join with the token")
	flags.StringVar(&o.name, "name", "", "`name` of the identity; by default it is made of the role and the host")
	cli.MarkSettings(flags, "role", "export", "read-only", "root-squash", "ttl", "uses", "name")
	asJSON := output.JSONFlag(c)
	create := cli.Run(func(ctx context.Context, _ []string) error {
		request, err := o.request(flags)
		if err != nil {
			return err
		}
		return control.WithSecurity(ctx, *master, func(c control.SecurityClient) error { return printNewToken(ctx, c, request, *asJSON) })
	})
	list := cli.Run(func(ctx context.Context, _ []string) error {
		return control.WithSecurity(ctx, *master, func(c control.SecurityClient) error { return listTokens(ctx, c, *asJSON) })
	})
	revoke := cli.Run(func(ctx context.Context, args []string) error { return revokeToken(ctx, *master, args[0]) })
	const ofCreate = "role export read-only root-squash manage ttl uses name json"
	cli.AddActions(c, cli.Action{
		Use: "create", Flags: ofCreate, Run: create,
		Short: "Create a join token",
		Long: `Print a new token for 'distrifs join', and nothing else, on standard output.

The roles are master, chunkserver, client (files only), admin (files and administration) and
viewer (the web page, status, health, events, top by client, and the lists of masters and sessions).

The root of a client's host can read and change all files, unless --export or --read-only limits
the client. --root-squash treats that root as nobody, but it can still act as any other user. With
--manage, the client may also manage the volumes, snapshots, quotas and trash of its export.`,
		Example: `distrifs token create --role chunkserver --uses 3
distrifs token create --role client --export /projects/a --root-squash --name build-1`,
	}, cli.Action{
		Use: "list", Flags: "json", Ignores: ofCreate, ReadOnly: true, Run: list,
		Short:   "List the join tokens",
		Long:    "Show the tokens that can still be used, without their secrets.",
		Example: "distrifs token list",
	}, cli.Action{
		Use: "revoke ID", Ignores: ofCreate, Run: revoke,
		Short:   "Withdraw a join token",
		Long:    "Withdraw a token, given by its id or in full. Identities that joined with it stay.",
		Example: "distrifs token revoke 3f9a1c0e5b7d",
	})
	return c
}

func revokeToken(ctx context.Context, master, id string) error {
	if auth.HasToken(id) {
		token, err := auth.ParseJoinToken(id)
		if err != nil {
			return err
		}
		id = token.ID()
	}
	return control.WithSecurity(ctx, master, func(c control.SecurityClient) error {
		if _, err := control.Call(ctx, c, c.RevokeToken, &pb.RevokeRequest{Name: id}); err != nil {
			return err
		}
		_, err := fmt.Printf("token %s is revoked\n", output.Printable(id))
		return err
	})
}

func (o *tokenOptions) request(flags *pflag.FlagSet) (*pb.CreateTokenRequest, error) {
	role, err := auth.ParseRole(o.role)
	limited := flags.Changed("export") || o.readOnly || o.rootSquash
	path := strings.TrimPrefix(o.export, ":")
	switch {
	case o.role == "":
		return nil, cli.Usagef("--role is required: master, chunkserver, client, admin or viewer")
	case err != nil:
		return nil, cli.Usagef("invalid --role %q: expected master, chunkserver, client, admin or viewer", o.role)
	case limited && role != auth.RoleClient:
		return nil, cli.Usagef("--export, --read-only and --root-squash need --role client")
	case flags.Changed("export") && !strings.HasPrefix(path, "/"): // an unset shell variable must not export everything
		return nil, cli.Usagef("invalid --export %q: expected an absolute path in the cluster", o.export)
	case o.manage && (!flags.Changed("export") || o.readOnly):
		return nil, cli.Usagef("--manage needs --export, and excludes --read-only")
	case o.ttl < time.Second:
		return nil, cli.Usagef("--ttl %v: must be at least 1s", o.ttl)
	case o.uses == 0:
		return nil, cli.Usagef("--uses must be at least 1")
	case o.uses > 1 && o.name != "":
		return nil, cli.Usagef("--name needs --uses 1, because every identity has its own name")
	}
	request := &pb.CreateTokenRequest{Role: string(role), TtlSeconds: uint64(o.ttl / time.Second), Uses: o.uses, Name: o.name}
	if limited {
		request.Export = &pb.Export{Path: cmp.Or(path, "/"), ReadOnly: o.readOnly, RootSquash: o.rootSquash, Manage: o.manage}
	}
	return request, nil
}

func printNewToken(ctx context.Context, c control.SecurityClient, request *pb.CreateTokenRequest, asJSON bool) error {
	token, info, err := control.CreateToken(ctx, c, request)
	if err != nil {
		return err
	}
	if asJSON {
		object := tokenObject(info)
		object["token"] = token.Text()
		return output.WriteJSON(os.Stdout, object)
	}
	_, err = fmt.Println(token.Text())
	return err
}

func listTokens(ctx context.Context, c control.SecurityClient, asJSON bool) error {
	reply, err := control.Call(ctx, c, c.ListTokens, &pb.ListTokensRequest{})
	if err != nil {
		return err
	}
	if asJSON {
		objects := []any{}
		for _, t := range reply.Tokens {
			objects = append(objects, tokenObject(t))
		}
		return output.WriteJSON(os.Stdout, map[string]any{"tokens": objects})
	}
	table := output.Table(os.Stdout)
	fmt.Fprint(table, "id\trole\tlimits\tname\tuses left\texpires\tcreated by\n")
	for _, t := range reply.Tokens {
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%d\t%s\t%s\n", output.Printable(t.Id), output.Printable(t.Role), exportText(t.Export),
			output.Printable(cmp.Or(t.Name, "-")), t.UsesLeft, unixTimeText(t.Expires), output.Printable(t.CreatedBy))
	}
	return table.Flush()
}

func tokenObject(t *pb.TokenInfo) map[string]any {
	object := output.Object(t.ProtoReflect())
	delete(object, "ca_fingerprint")
	return object
}

func exportText(e *pb.Export) string {
	if e == nil {
		return "-"
	}
	text := output.Printable(e.Path)
	if e.ReadOnly {
		text += ", read-only"
	}
	if e.RootSquash {
		text += ", root-squash"
	}
	if e.Manage {
		text += ", manage"
	}
	return text
}

func unixTimeText(seconds int64) string { return time.Unix(seconds, 0).Format(time.DateTime) }
