package volume

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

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

// action is a subcommand. Its only operand is PATH, which 'list' may omit.
type action struct {
	name string
	use  remote.Use
	run  func(context.Context, *invocation) error
}

// invocation is one run of an action.
type invocation struct {
	client *client.Client
	at     remote.Location
	out    io.Writer
	asJSON bool
	yes    bool
	mount  *selfservice.Mount // instead of client, for a user without credentials
}

// dispatch makes a command run the action that its first operand names. check may refuse the flags.
func dispatch(c *cobra.Command, master *string, actions []action, check func(action string) error) {
	var names []string
	for _, a := range actions {
		names = append(names, a.name)
	}
	c.Use += " " + strings.Join(names, "|") + " PATH"
	asJSON := output.JSONFlag(c)
	c.Args = func(c *cobra.Command, args []string) error {
		switch {
		case len(args) == 0:
			return cli.Args(1, 2)(c, args)
		case !slices.Contains(names, args[0]):
			return cli.Usagef("unknown action %q: expected one of %s", args[0], strings.Join(names, ", "))
		case len(args) == 1 && args[0] != "list":
			return cli.Usagef("missing argument after %q: expected a remote path, such as :/projects", args[0])
		}
		if err := cli.Args(1, 2)(c, args); err != nil {
			return err
		}
		return check(args[0])
	}
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		a, path := actions[slices.Index(names, args[0])], cli.OrDefault(args[1:], ":/")[0]
		v := &invocation{out: output.Stdout(ctx), asJSON: *asJSON}
		v.yes, _ = c.Flags().GetBool("yes") // false if the command has no such flag
		var viaMount func(*selfservice.Mount, remote.Location) error
		if a.name == "get" {
			viaMount = func(m *selfservice.Mount, at remote.Location) error {
				v.mount, v.at = m, at
				return a.run(ctx, v)
			}
		}
		return volumepath.WithOrThroughMount(ctx, c.Name(), path, *master, a.use, func(open *client.Client, at remote.Location) error {
			if v.client, v.at = open, at; len(args) == 1 {
				v.at.Path = open.Export().Path
			}
			return a.run(ctx, v)
		}, viaMount)
	})
}

// Command returns 'distrifs volume'.
func Command(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "volume",
		Short: "Create, list, describe, dissolve and remove volumes",
		Long: `A volume is a directory tree whose usage the master counts, and which can have quotas,
snapshots and a trash. :/ is a volume, and volumes may be nested. As between filesystems,
rename and link across the boundary of a volume fail with EXDEV, so mv copies.

  create PATH     makes a new directory, or an existing one, a volume
  list [PATH]     shows the volumes at or below PATH, or all
  info PATH       shows the usage of the volume that PATH is in, by user and group
  dissolve PATH   makes a volume without snapshots a plain directory, and keeps its files
  remove PATH     removes a volume without snapshots, and everything in it; at a terminal
                  it says how much that is, and asks first`,
		Example: `distrifs volume create :/projects
distrifs volume list
distrifs volume info /mnt/distrifs/projects`,
	}
	confirm.Flag(c.Flags())
	dispatch(c, master, []action{
		{"create", remote.Modify, create},
		{"list", remote.Inspect, list},
		{"info", remote.Inspect, info},
		{"dissolve", remote.Modify, dissolve},
		{"remove", remote.Modify, remove},
	}, func(string) error { return nil })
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
	if reply.Volume.Total != nil { // a master of 0.3.0 counts neither
		fmt.Fprintf(v.out, "Snapshots    %s\nAttributes   %s\n", humanize.IBytes(row.SnapshotBytes), humanize.IBytes(row.XattrBytes))
	}
	fmt.Fprintln(v.out)
	return printAccounts(v.out, accounts)
}
