package inspect

import (
	"context"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/render"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/leader"
)

// StatusCommand returns 'distrifs status'.
func StatusCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "status",
		Short: "Show the state of a cluster",
		Long: `Show the state of the masters, the chunkservers, space, replication and client sessions.
Counts that need attention are marked with <---.

Scripts should use --json. Its keys are the protocol's field names, for example
chunks.under_replicated, nodes[].alive and masters[].role.`,
		Example: `distrifs status
distrifs status --disks
distrifs status --master otherhost:9420 --json`,
	}
	disks := c.Flags().Bool("disks", false, "also list each disk and its scrub progress")
	asJSON := output.JSONFlag(c)
	c.RunE = cli.Run(func(ctx context.Context, _ []string) error {
		return control.WithLeader(ctx, *master, func(conn *leader.Conn) error { // a session would count itself
			if err := control.RequireLeader(ctx, conn); err != nil {
				return err
			}
			reply, err := control.Status(ctx, conn)
			if err != nil {
				return err
			}
			if *asJSON {
				return output.WriteJSON(os.Stdout, output.Object(reply.ProtoReflect()))
			}
			if err := render.Status(os.Stdout, reply); err != nil || !*disks {
				return err
			}
			return render.Disks(os.Stdout, reply.Nodes, time.Now())
		})
	})
	return c
}
