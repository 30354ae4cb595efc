package volume

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/confirm"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/selfservice"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/volumepath"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// invocation is one run of an action.
type invocation struct {
	client *client.Client
	at     remote.Location
	out    io.Writer
	asJSON bool
	yes    bool
	mount  *selfservice.Mount // instead of client, for a user without credentials
}

// onPath runs an action in the cluster of its only operand, which 'list' may omit.
func onPath(master *string, use remote.Use, action func(context.Context, *invocation) error) cli.RunFunc {
	return func(c *cobra.Command, args []string) error {
		ctx, path := c.Context(), cli.OrDefault(args, ":/")[0]
		v := &invocation{out: output.Stdout(ctx)}
		v.asJSON, _ = c.Flags().GetBool("json")
		v.yes, _ = c.Flags().GetBool("yes") // false if the command has no such flag
		var viaMount func(*selfservice.Mount, remote.Location) error
		if c.Name() == "get" {
			viaMount = func(m *selfservice.Mount, at remote.Location) error {
				v.mount, v.at = m, at
				return action(ctx, v)
			}
		}
		return volumepath.WithOrThroughMount(ctx, c.Parent().Name(), path, *master, use, func(open *client.Client, at remote.Location) error {
			if v.client, v.at = open, at; len(args) == 0 {
				v.at.Path = open.Export().Path
			}
			return action(ctx, v)
		}, viaMount)
	}
}

// Command returns 'distrifs volume'.
func Command(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "volume",
		Short: "Create, list, describe, dissolve and remove volumes",
		Long: `A volume is a directory tree whose usage the master counts, and which can have quotas,
snapshots and a trash. :/ is a volume, and volumes may be nested. As between filesystems,
rename and link across the boundary of a volume fail with EXDEV, so mv copies.`,
	}
	confirm.Flag(c.Flags())
	output.JSONFlag(c)
	cli.AddActions(c, cli.Action{
		Use: "create PATH", Flags: "json", Ignores: "yes", Run: onPath(master, remote.Modify, create),
		Short:   "Create a volume",
		Long:    "Make a new directory, or an existing one, a volume.",
		Example: "distrifs volume create :/projects",
	}, cli.Action{
		Use: "list [PATH]", Flags: "json", Ignores: "yes", ReadOnly: true, Run: onPath(master, remote.Inspect, list),
		Short:   "List volumes",
		Long:    "Show the volumes at or below PATH, or all, with their usage and limits.",
		Example: "distrifs volume list",
	}, cli.Action{
		Use: "info PATH", Flags: "json", Ignores: "yes", ReadOnly: true, Run: onPath(master, remote.Inspect, info),
		Short:   "Show the usage of a volume",
		Long:    "Show the usage of the volume that PATH is in, by user and group.",
		Example: "distrifs volume info /mnt/distrifs/projects",
	}, cli.Action{
		Use: "dissolve PATH", Flags: "yes json", Run: onPath(master, remote.Modify, dissolve),
		Short:   "Make a volume a plain directory",
		Long:    "Make a volume without snapshots a plain directory, and keep its files.",
		Example: "distrifs volume dissolve :/projects",
	}, cli.Action{
		Use: "remove PATH", Flags: "yes json", Run: onPath(master, remote.Modify, remove),
		Short: "Remove a volume and everything in it",
		Long: `Remove a volume without snapshots, and everything in it. At a terminal, say how much that is,
and ask first.`,
		Example: "distrifs volume remove :/scratch",
	})
	return c
}

func create(ctx context.Context, v *invocation) error {
	before, err := v.client.Volume(ctx, v.at.Path)
	missing := errors.Is(err, fs.ErrNotExist)
	switch {
	case missing:
		err = v.client.OS(ctx).Mkdir(v.at.Path, 0o777)
	case errors.Is(err, proto.NotDir):
		err = fmt.Errorf("%s: not a directory", volumepath.Name(v.at))
	case before.GetIsRoot():
		err = fmt.Errorf("%s is already a volume", volumepath.Name(v.at))
	}
	if err != nil {
		return err
	}
	reply, err := v.client.MakeVolume(ctx, v.at.Path)
	if err != nil {
		if missing {
			_ = v.client.Remove(ctx, v.at.Path) // it stays if somebody has used it meanwhile
		}
		return err
	}
	if volumepath.Announce(v.at, true); v.asJSON {
		return output.WriteJSON(v.out, volumeRowOf(reply.Volume))
	}
	return nil
}

// enclosing describes the volume that a directory or file is in.
func (v *invocation) enclosing(ctx context.Context, users ...uint32) (*pb.VolumeReply, error) {
	if attr, err := v.client.Stat(ctx, v.at.Path); err == nil && !attr.IsDir() {
		return v.client.VolumeFor(ctx, remote.Parent(v.at.Path), users...)
	}
	return v.client.VolumeFor(ctx, v.at.Path, users...)
}

func remove(ctx context.Context, v *invocation) error {
	if err := v.confirmRemoval(ctx); err != nil {
		return err
	}
	progress, removed := output.NewProgress(false), uint64(0)
	err := v.client.RemoveVolume(ctx, v.at.Path, func(n uint64) {
		removed = n
		progress.Counting("removed")(n)
	})
	if progress.End(); err != nil {
		return err
	}
	if !v.asJSON {
		_, err = fmt.Fprintf(v.out, "removed the volume %s and everything in it: %s\n", volumepath.Name(v.at), output.Counted(removed, "name"))
		return err
	}
	return output.WriteJSON(v.out, map[string]any{"path": remote.DisplayPath(v.at.Path), "removed": removed})
}

func list(ctx context.Context, v *invocation) error {
	volumes, err := v.volumesBelow(ctx, false)
	if err != nil {
		return err
	}
	rows := []volumeRow{}
	for _, volume := range volumes {
		rows = append(rows, volumeRowOf(volume))
	}
	if v.asJSON {
		return output.WriteJSON(v.out, rows)
	}
	table := output.RightAlignedTable(v.out)
	fmt.Fprintln(table, "Used\tLimit\tInodes\tLimit\t  Volume")
	for _, row := range rows {
		fmt.Fprintf(table, "%s  %s\n", row.columns(), output.Printable(row.Path))
	}
	return table.Flush()
}

func info(ctx context.Context, v *invocation) error {
	reply, err := v.enclosing(ctx)
	if err != nil {
		return err
	}
	row, accounts := volumeRowOf(reply.Volume), accountRowsOf(reply.Volume)
	if v.asJSON {
		return output.WriteJSON(v.out, struct {
			volumeRow
			TrashNames uint64       `json:"trash_names"`
			TrashBytes uint64       `json:"trash_bytes"`
			Accounts   []accountRow `json:"accounts"`
		}{row, reply.Volume.TrashNames, reply.Volume.TrashBytes, accounts})
	}
	fmt.Fprintf(v.out, "Volume       %s\nID           %d\nFiles        %s\nDirectories  %s\nApparent     %s\nTrash        %s, %s\n",
		output.Printable(row.Path), row.ID, output.Count(row.Files), output.Count(row.Directories), humanize.IBytes(row.ApparentBytes),
		humanize.IBytes(reply.Volume.TrashBytes), output.Counted(reply.Volume.TrashNames, "name"))
	fmt.Fprintf(v.out, "Snapshots    %s\nAttributes   %s\n\n", humanize.IBytes(row.SnapshotBytes), humanize.IBytes(row.XattrBytes))
	return printAccounts(v.out, accounts)
}
