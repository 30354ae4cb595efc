package inspect

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto/pb"
)

// WebCommand returns 'distrifs web'.
func WebCommand(master *string) *cobra.Command {
	c := &cobra.Command{Use: "web", Short: "Print a link to the web page"}
	asJSON := output.JSONFlag(c)
	login := cli.Run(func(ctx context.Context, _ []string) error {
		return control.WithLeader(ctx, *master, func(conn *leader.Conn) error {
			reply, err := control.Query(ctx, conn, control.QueryLimit, func(ctx context.Context) (*pb.WebLoginReply, error) {
				return pb.NewMonitorClient(conn).WebLogin(ctx, &pb.WebLoginRequest{})
			})
			if err != nil {
				return err
			}
			if reply.Code != "" {
				reply.Url += "#code=" + reply.Code
			}
			if *asJSON {
				return output.WriteJSON(os.Stdout, output.Object(reply.ProtoReflect()))
			}
			_, err = fmt.Print(loginText(reply))
			return err
		})
	})
	cli.AddActions(c, cli.Action{
		Use: "login", Flags: "json", Run: login,
		Short: "Print a link that logs a browser in",
		Long: `Print the link to the leader's read-only web page.

For a secure cluster the link holds a code that logs in one browser. It must be used within 10
minutes. It needs the role admin, or the role viewer, which can change nothing and sees no files.
The login lasts for 12 hours at every master, unless that identity is revoked or all masters
restart at once.`,
		Example: "distrifs web login",
	})
	return c
}

func loginText(reply *pb.WebLoginReply) string {
	text := output.Printable(reply.Url) + "\n"
	if reply.Code == "" {
		return text + "This cluster is open: its page needs no login.\n"
	}
	text += fmt.Sprintf("Open this link, or enter %s on the page. It works once, within %.0f minutes.\n",
		output.Printable(reply.Code), (time.Duration(reply.ValidSeconds) * time.Second).Minutes())
	if reply.Fingerprint != "" {
		text += "The certificate is self-signed. Accept it only if its SHA-256 fingerprint is\n" + output.Printable(reply.Fingerprint) + "\n"
	}
	return text
}
