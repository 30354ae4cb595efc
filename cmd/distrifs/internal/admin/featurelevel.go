package admin

import (
	"context"
	"fmt"
	"os"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/render"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// FeatureLevelCommand returns 'distrifs feature-level'.
func FeatureLevelCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "feature-level [LEVEL]",
		Short: "Show or raise the cluster's feature level",
		Args:  cli.Args(0, 1),
		Long: `Show the cluster's feature level, or raise it to LEVEL after an upgrade.

The feature level selects the formats that a cluster uses. From level 16 on, installing new
software does not change it, so every process can be rolled back. Raising it cannot be undone:
older masters then refuse the metadata directory. If a chunkserver or client does not support
LEVEL, the command fails and lists those peers.`,
		Example: `distrifs feature-level
distrifs feature-level 17`,
	}
	asJSON := output.JSONFlag(c)
	c.RunE = cli.Run(func(ctx context.Context, args []string) (err error) {
		var level uint64
		if len(args) > 0 {
			if level, err = strconv.ParseUint(args[0], 10, 32); err != nil || level == 0 {
				return cli.Usagef("invalid feature level %q: expected a positive integer", args[0])
			}
		}
		// Without a session, which a cluster below proto.OldestLevel would not get.
		return control.WithLeader(ctx, *master, func(conn *leader.Conn) error {
			if err := control.RequireLeader(ctx, conn); err != nil {
				return err
			}
			status, err := control.Status(ctx, conn)
			if err != nil {
				return err
			}
			if level := uint32(level); level != 0 && level != status.FeatureLevel {
				_, err := control.Query(ctx, conn, control.QueryLimit, func(ctx context.Context) (*pb.OperateReply, error) {
					return pb.NewMasterClient(conn).Operate(ctx, &pb.OperateRequest{FeatureLevel: level})
				})
				if err != nil {
					return err
				}
				status.FeatureLevel = level
			}
			if *asJSON {
				return output.WriteJSON(os.Stdout, map[string]any{
					"feature_level": status.FeatureLevel, "newest_level": proto.LevelRangeOf(status.Levels).Max,
				})
			}
			_, err = fmt.Println("feature level", render.FeatureLevel(status))
			return err
		})
	})
	return c
}
