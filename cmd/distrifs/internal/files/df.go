package files

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/errpaths"
	"github.com/distrifs/distrifs/proto"
)

// DfCommand returns 'distrifs df'.
func DfCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "df [PATH...]",
		Short: "Show used and free space",
		Args:  cli.Args(0, -1),
		Long: `Show space in terms of file data, after replication. The available space is what one new file
can take with at least the minimum number of replicas. 'distrifs status' shows raw capacity.

Each PATH selects a cluster and a storage policy: the figures say how much would fit if all
data were stored like that of PATH. Under erasure coding the available space counts replicas,
because data is written that way. In a volume with a quota, the figures show the quota. The
default is the root of the cluster at --master.`,
		Example: `distrifs df
distrifs df localhost:9420:/
distrifs df :/scratch :/archive`,
	}
	c.Flags().BoolP("human-readable", "h", false, "accepted for compatibility with df; this is the default")
	asJSON := output.JSONFlag(c)
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		var rows []map[string]any
		args = cli.OrDefault(args, ":/")
		table := output.RightAlignedTable(os.Stdout)
		fmt.Fprintln(table, "Master\tSize\tUsed\tAvail\tUse%\tFiles\t")
		err := remote.Each(ctx, "df", args, *master, remote.Follow, func(c *client.Client, at remote.Location) error {
			var ino proto.InodeID // 0: the root of the export
			name := remote.DisplayPath(at.Path)
			label := "" // the root has none: scripts match its row
			if name != "/" {
				attr, err := c.Stat(ctx, at.Path)
				if err != nil {
					return err
				}
				ino, label = attr.Inode, "  "+output.Printable(name)
			}
			s, err := c.StatFSAt(ctx, ino)
			if err != nil {
				return errpaths.Name(name, err)
			}
			used := s.TotalBytes - min(s.FreeBytes, s.TotalBytes)
			s.FreeBytes -= min(s.UnavailableBytes, s.FreeBytes)
			rows = append(rows, map[string]any{
				"master": at.Master, "path": name, "total_bytes": s.TotalBytes, "used_bytes": used, "free_bytes": s.FreeBytes, "files": s.Inodes,
			})
			fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n", at.Master, humanize.IBytes(s.TotalBytes), humanize.IBytes(used),
				humanize.IBytes(s.FreeBytes), output.Percent(used, s.TotalBytes), output.Count(s.Inodes), label)
			return nil
		})
		if len(rows) == 0 || *asJSON {
			return output.FinishJSON(os.Stdout, *asJSON, rows, err)
		}
		return errors.Join(err, table.Flush())
	})
	return c
}
