package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto/pb"
)

func webCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "web login",
		Short: "Print a link to the web page",
		Args:  cli.Args(1, 1),
		Long: `Print the link to the leader's read-only web page.

For a secure cluster the link holds a code that logs in one browser. It needs an administrator's
credentials, and must be used within 10 minutes. The login lasts for 12 hours, and ends earlier
if that master restarts or the administrator's identity is revoked.`,
		Example: "distrifs web login",
	}
	asJSON := jsonFlag(c)
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		if args[0] != "login" {
			return cli.Usagef("unknown action %q: expected login", args[0])
		}
		return withLeader(ctx, *master, func(conn *leader.Conn) error {
			login, err := query(ctx, conn, queryLimit, func(ctx context.Context) (*pb.WebLoginReply, error) {
				return pb.NewMonitorClient(conn).WebLogin(ctx, &pb.WebLoginRequest{})
			})
			if err != nil {
				return err
			}
			if login.Code != "" {
				login.Url += "#code=" + login.Code
			}
			if *asJSON {
				return writeJSON(os.Stdout, plain(login.ProtoReflect()))
			}
			_, err = fmt.Print(loginText(login))
			return err
		})
	})
	return c
}

func loginText(login *pb.WebLoginReply) string {
	text := printable(login.Url) + "\n"
	if login.Code == "" {
		return text + "This cluster is open: its page needs no login.\n"
	}
	text += fmt.Sprintf("Open this link, or enter %s on the page. It works once, within %.0f minutes.\n",
		printable(login.Code), (time.Duration(login.ValidSeconds) * time.Second).Minutes())
	if login.Fingerprint != "" {
		text += "The certificate is self-signed. Accept it only if its SHA-256 fingerprint is\n" + printable(login.Fingerprint) + "\n"
	}
	return text
}
