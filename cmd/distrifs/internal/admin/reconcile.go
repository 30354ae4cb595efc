package admin

import (
	"context"
	"fmt"
	"os"
	"path"
	"slices"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/confirm"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/render"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/proto/pb"
)

// WriteOffCommand returns 'distrifs write-off'.
func WriteOffCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "write-off NODE...",
		Short: "Finish a restore without some chunkservers",
		Args:  cli.Args(1, -1),
		Long: `Let a restored master serve without reports from the given chunkservers. NODE is a number or
an address, as shown by 'distrifs status'.

Data that only they hold is unavailable. They may return later, but replicas that were moved
to them after the backup are then quarantined instead of used.`,
		Example: `distrifs write-off 3 7`,
	}
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		return withNodes(ctx, "write-off", *master, args, func(c *client.Client, _ []*pb.NodeStatus, named []uint32) error {
			if err := c.WriteOff(ctx, named...); err != nil {
				return err
			}
			_, err := fmt.Println("written off; 'distrifs status' shows when the restore is complete")
			return err
		})
	})
	return c
}

// QuarantineCommand returns 'distrifs quarantine'.
func QuarantineCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "quarantine [--purge NODE... | --decode FILE...]",
		Short: "Show or delete quarantined replicas",
		Args:  cli.Args(0, -1),
		Long: `Show the directories that hold quarantined replicas. After a restore, these contain the data
of files that were created after the backup. They also get the bytes that are replaced
where replicas differ, and what remains of lost chunks when their files are deleted.
Nothing deletes them automatically.

--decode writes an erasure-coded chunk to standard output, from the files of its shards.
--purge permanently deletes those of the given chunkservers. At a terminal, it asks first.`,
		Example: `distrifs quarantine
distrifs quarantine --purge 1 2 3`,
	}
	purge := c.Flags().Bool("purge", false, "permanently delete the quarantined replicas of each NODE")
	decode := c.Flags().Bool("decode", false, "print the chunk whose shards are in each FILE")
	yes := confirm.Flag(c.Flags())
	asJSON := output.JSONFlag(c)
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		if *decode && (*purge || *asJSON || len(args) == 0) {
			return cli.Usagef("--decode takes the files of one chunk's shards, and neither --purge nor --json")
		} else if *decode {
			return decodeShards(ctx, args)
		}
		if *purge != (len(args) > 0) {
			return cli.Usagef("give both --purge and a NODE, or neither")
		}
		return withNodes(ctx, "quarantine", *master, args, func(c *client.Client, all []*pb.NodeStatus, named []uint32) error {
			if !*purge && *asJSON {
				return output.WriteJSON(os.Stdout, quarantineRows(all))
			} else if !*purge {
				return printQuarantine(all)
			}
			purged := slices.DeleteFunc(all, func(n *pb.NodeStatus) bool { return !slices.Contains(named, n.Node) })
			if count := render.Quarantined(purged...); count > 0 {
				warning := fmt.Sprintf("this deletes %s for good", output.Counted(count, "quarantined replica"))
				if err := confirm.Destruction(ctx, *yes, *master, warning); err != nil {
					return err
				}
			}
			for _, node := range named {
				if err := c.PurgeQuarantine(ctx, node); err != nil {
					return fmt.Errorf("purge the quarantine of chunkserver %d: %w", node, err)
				}
				if !*asJSON {
					fmt.Printf("emptied the quarantine of chunkserver %d\n", node)
				}
			}
			return output.FinishJSON(os.Stdout, *asJSON, named, nil)
		})
	})
	return c
}

func quarantineRows(nodes []*pb.NodeStatus) []map[string]any {
	rows := []map[string]any{}
	for _, n := range nodes {
		for _, d := range n.Disks {
			if d.Quarantined > 0 {
				rows = append(rows, map[string]any{
					"node": n.Node, "address": n.Address, "replicas": d.Quarantined, "directory": path.Join(d.Path, "quarantine"),
				})
			}
		}
	}
	return rows
}

func printQuarantine(nodes []*pb.NodeStatus) error {
	if render.Quarantined(nodes...) == 0 {
		_, err := fmt.Println("no chunkserver has reported quarantined replicas")
		return err
	}
	table := output.Table(os.Stdout)
	fmt.Fprint(table, "node\taddress\treplicas\tdirectory\n")
	for _, n := range nodes {
		for _, d := range n.Disks {
			if d.Quarantined > 0 {
				fmt.Fprintf(table, "%d\t%s\t%s\t%s\n", n.Node, output.Printable(n.Address), output.Count(d.Quarantined), output.Printable(path.Join(d.Path, "quarantine")))
			}
		}
	}
	return table.Flush()
}
