package main

import (
	"context"
	"fmt"
	"os"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func featureLevelCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "feature-level [LEVEL]",
		Short: "Show or raise the cluster's feature level",
		Args:  cli.Args(0, 1),
		Long: `Show the cluster's feature level, or raise it to LEVEL after an upgrade.

The feature level selects the formats that a cluster uses. Installing new software does not
change it, so every process can be rolled back. Raising it cannot be undone: older masters
then refuse the metadata directory. If a chunkserver or client does not support LEVEL, the
command fails and lists those peers.`,
		Example: `distrifs feature-level
distrifs feature-level 3`,
	}
	asJSON := jsonFlag(c)
	c.RunE = cli.Run(func(ctx context.Context, args []string) (err error) {
		var level uint64
		if len(args) > 0 {
			if level, err = strconv.ParseUint(args[0], 10, 32); err != nil || level == 0 {
				return cli.Usagef("invalid feature level %q: expected a positive integer", args[0])
			}
		}
		return withRemotes(ctx, "feature-level", []string{":/"}, *master, func(c *client.Client, _ location) error {
			status, err := c.Status(ctx)
			if err != nil {
				return err
			}
			if level := uint32(level); level != 0 && level != max(status.FeatureLevel, 1) {
				if status.Levels == nil {
					return fmt.Errorf("raise feature level to %d: the master supports only level 1; upgrade it first", level)
				}
				if _, err := c.Operate(ctx, &pb.OperateRequest{FeatureLevel: level}); err != nil {
					return err
				}
				status.FeatureLevel = level
			}
			if *asJSON {
				return writeJSON(os.Stdout, map[string]any{
					"feature_level": max(status.FeatureLevel, 1), "newest_level": proto.LevelRangeOf(status.Levels).Max,
				})
			}
			_, err = fmt.Println("feature level", featureLevelText(status))
			return err
		})
	})
	return c
}

// featureLevelText gives the level and the progress of an upgrade.
func featureLevelText(s *pb.StatusReply) string {
	level, newest := max(proto.FeatureLevel(s.FeatureLevel), proto.FeatureLevel1), proto.LevelRangeOf(s.Levels).Max
	if level >= newest {
		return fmt.Sprint(level)
	}
	for _, m := range s.Masters {
		if m.Levels != nil && !proto.LevelRangeOf(m.Levels).Contains(newest) {
			return fmt.Sprintf("%d; level %d is not yet supported by the master on %s", level, newest, printable(m.Address))
		}
	}
	var nodes, sessions int
	for _, n := range s.Nodes {
		if (n.Alive || !n.Decommissioned) && !proto.LevelRangeOf(n.Levels).Contains(newest) {
			nodes++
		}
	}
	for _, session := range s.Sessions {
		if !proto.LevelRangeOf(session.Levels).Contains(newest) {
			sessions++
		}
	}
	if nodes+sessions == 0 {
		return fmt.Sprintf("%d; 'distrifs feature-level %d' completes the upgrade", level, newest)
	}
	return fmt.Sprintf("%d; level %d is not yet supported by %d of the chunkservers and %d of the clients", level, newest, nodes, sessions)
}
