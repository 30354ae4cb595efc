package security

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/proto/pb"
)

// rotationLimit is how long `ca rotate` waits for connected peers to renew their certificates.
const rotationLimit = 30 * time.Second

// progressPoll paces the repetition of a call that waits for other processes.
var progressPoll = backoff.Policy{Min: 50 * time.Millisecond, Max: 500 * time.Millisecond}

// CACommand returns 'distrifs ca'.
func CACommand(master *string) *cobra.Command {
	c := &cobra.Command{Use: "ca", Short: "Replace the certificate authority of a secure cluster"}
	force := c.Flags().Bool("force", false, "retire the old CA without waiting; peers that still use it are cut off until they renew")
	rotate := cli.Run(func(ctx context.Context, _ []string) error {
		return control.WithSecurity(ctx, *master, func(c control.SecurityClient) error { return rotateCA(ctx, c, *force) })
	})
	cli.AddActions(c, cli.Action{
		Use: "rotate", Flags: "force", Run: rotate,
		Short: "Replace the certificate authority",
		Long: `Replace the cluster's certificate authority (CA) while it serves. Running programs renew
their certificates by themselves. The old CA is retired once no connected peer uses it, and
machines that are offline renew when they return. If it is interrupted, run it again.`,
		Example: "distrifs ca rotate",
	})
	return c
}

func rotateCA(ctx context.Context, c control.SecurityClient, force bool) error {
	request := &pb.RotateCARequest{Force: force}
	deadline := time.Now().Add(rotationLimit)
	for delays := progressPoll.Start(); ; {
		reply, err := control.Call(ctx, c, c.RotateCA, request)
		if err == nil {
			c.Conn.RenewIfOlder(ctx, reply.Generation) // this command is a connected peer too
		}
		switch {
		case err != nil:
			return err
		case reply.Done:
			_, err = fmt.Printf("the CA is rotated: generation %d signs, and the previous one is retired\n", reply.Generation)
			return err
		case time.Now().After(deadline):
			return fmt.Errorf("the rotation is not finished: %s still connected with the old CA after %v; run 'distrifs ca rotate' again, or add --force",
				output.Printable(strings.Join(reply.Waiting, ", ")), rotationLimit)
		}
		request.Generation = reply.Generation
		if err := delays.Wait(ctx); err != nil {
			return err
		}
	}
}
