package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/proto/pb"
)

// rotationLimit is how long `ca rotate` waits for connected peers to renew their certificates.
const rotationLimit = 30 * time.Second

// progressPoll paces the repetition of a call that waits for other processes.
var progressPoll = backoff.Policy{Min: 50 * time.Millisecond, Max: 500 * time.Millisecond}

func identitiesCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "identities list | revoke NAME",
		Short: "List the identities of a secure cluster, or revoke one",
		Args:  cli.Args(1, 2),
		Long: `Every 'distrifs join' makes an identity.

  list    show each identity's name, role and limits, and its connections to the leader
  revoke  refuse an identity for good, and end its connections

A machine whose identity was revoked needs a new token, and 'distrifs join --force'. After
revoking a master, also run 'distrifs ca rotate', because masters know the CA's key.`,
		Example: `distrifs identities list
distrifs identities revoke client-laptop`,
	}
	asJSON := c.Flags().Bool("json", false, "print the list as JSON")
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		if err := checkAction(args, "list", "revoke NAME"); err != nil {
			return err
		}
		if args[0] == "revoke" && auth.HasToken(args[1]) {
			return cli.Usagef("that is a token, not the name of an identity; use 'distrifs token revoke'")
		}
		return withSecurity(ctx, *master, func(c securityClient) error {
			if args[0] == "list" {
				return listIdentities(ctx, c, *asJSON)
			}
			reply, err := call(ctx, c, c.RevokeIdentity, &pb.RevokeRequest{Name: args[1]})
			if err != nil {
				return err
			}
			advice := ""
			if reply.Role == string(auth.RoleMaster) {
				advice = "; it knows the CA's key, so run 'distrifs ca rotate' now"
			}
			_, err = fmt.Printf("identity %s (role %s) is revoked%s\n", printable(args[1]), printable(reply.Role), advice)
			return err
		})
	})
	return c
}

func listIdentities(ctx context.Context, c securityClient, asJSON bool) error {
	reply, err := call(ctx, c, c.ListIdentities, &pb.ListIdentitiesRequest{})
	if err != nil {
		return err
	}
	if asJSON {
		return writeJSON(os.Stdout, plain(reply.ProtoReflect()))
	}
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprint(table, "name\trole\tlimits\tjoined\tstate\n")
	for _, id := range reply.Identities {
		state := "not connected"
		if id.Revoked != 0 {
			state = "REVOKED " + unixTimeText(id.Revoked)
		} else if id.Connections > 0 {
			state = "connected"
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\n", printable(id.Name), printable(id.Role), exportText(id.Export), unixTimeText(id.Joined), state)
	}
	return table.Flush()
}

func caCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "ca rotate",
		Short: "Replace the certificate authority of a secure cluster",
		Args:  cli.Args(1, 1),
		Long: `Replace the cluster's certificate authority (CA) while it serves. Running programs renew
their certificates by themselves. The old CA is retired once no connected peer uses it, and
machines that are offline renew when they return. If it is interrupted, run it again.`,
		Example: "distrifs ca rotate",
	}
	force := c.Flags().Bool("force", false, "retire the old CA without waiting; peers that still use it are cut off until they renew")
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		if err := checkAction(args, "rotate"); err != nil {
			return err
		}
		return withSecurity(ctx, *master, func(c securityClient) error { return rotateCA(ctx, c, *force) })
	})
	return c
}

func rotateCA(ctx context.Context, c securityClient, force bool) error {
	request := &pb.RotateCARequest{Force: force}
	deadline := time.Now().Add(rotationLimit)
	for delays := progressPoll.Start(); ; {
		reply, err := call(ctx, c, c.RotateCA, request)
		if own := c.conn.source.Credentials(); err == nil && own != nil && own.Peer.CA < reply.Generation {
			c.conn.renew(ctx) // this command is a connected peer too
		}
		switch {
		case err != nil:
			return err
		case reply.Done:
			_, err = fmt.Printf("the CA is rotated: generation %d signs, and the previous one is retired\n", reply.Generation)
			return err
		case time.Now().After(deadline):
			return fmt.Errorf("the rotation is not finished: %s still connected with the old CA after %v; run 'distrifs ca rotate' again, or add --force",
				printable(strings.Join(reply.Waiting, ", ")), rotationLimit)
		}
		request.Generation = reply.Generation
		if err := delays.Wait(ctx); err != nil {
			return err
		}
	}
}

// securityText is a line of the status report. A master that predates security reports nil.
func securityText(s *pb.SecurityStatus) string {
	switch s.GetMode() {
	case "secure":
		text := "secure, " + english.Plural(int(s.Identities), "identity", "identities")
		if s.Rotating {
			text += "; the old CA is still trusted: finish with 'distrifs ca rotate'"
		}
		return text
	case "converting":
		return "STILL OPEN: the conversion is not finished; continue with 'distrifs secure'"
	}
	return "OPEN: anyone who reaches a server's port has full access; see 'distrifs secure --help'"
}
