package trash

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/confirm"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/selfservice"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/volumepath"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/proto"
)

// action is the work of a subcommand. Its only operand is PATH.
type action struct {
	use      remote.Use // without Follow, it acts on a symlink itself, as rm does
	forUsers bool       // it works through a mount, without credentials
	run      func(context.Context, *invocation) error
}

// invocation is one run of an action.
type invocation struct {
	client   *client.Client
	mount    *selfservice.Mount // instead of client, for a user without credentials
	operands []remote.Location  // PATH, and that of --to
	path     remote.Location
	out      io.Writer
	asJSON   bool

	keep   time.Duration
	max    cli.Size
	at     time.Time
	to     string // a path in the same cluster
	yes    bool
	dryRun bool
}

// Command returns 'distrifs trash'.
func Command(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "trash",
		Short: "Keep removed files for a while, and bring them back",
		Long: `With the trash on, a volume keeps the files that are removed, or replaced by a rename. Of the
quotas, they count only in a total. At --max, and when space is short, the oldest files of the
user who has the most there go early.

You see and restore what you removed, what you own, and what was in your directories.`,
	}
	flags, asJSON := c.Flags(), output.JSONFlag(c)
	for _, f := range [][2]string{
		{"keep", "keep removed files for this `duration`, such as 24h or 7d"},
		{"max", "keep at most this `size` of data (default: no limit)"},
		{"at", "restore what existed at this `time`"},
		{"to", "restore to this new `path`, in the same volume"},
	} {
		flags.String(f[0], "", f[1])
	}
	yes := confirm.Flag(flags)
	dryRun := flags.Bool("dry-run", false, "list what a restore would bring back and what it could not, and change nothing")
	run := func(a action) cli.RunFunc {
		return func(c *cobra.Command, paths []string) (err error) {
			v := &invocation{out: output.Stdout(c.Context()), asJSON: *asJSON, yes: *yes, dryRun: *dryRun}
			if err := v.parse(c.Flags(), time.Now()); err != nil {
				return err
			}
			if c.Name() == "restore" { // it never overwrites, so a mistyped path does no harm
				paths[0] = remote.FromOutput(c, paths[0])
			}
			if flags.Changed("to") {
				paths = append(paths, remote.FromOutput(c, flags.Lookup("to").Value.String()))
			}
			if v.operands, err = remote.ParseAll(paths, *master, a.use); err != nil {
				return err
			}
			return v.run(c.Context(), a)
		}
	}
	cli.AddActions(c, cli.Action{
		Use: "set PATH", Flags: "keep max yes json", Run: run(action{use: remote.Modify | remote.Follow, run: set}),
		Short: "Turn the trash on or off",
		Long: `Keep removed files for --keep. A plain directory becomes a volume. --keep 0 turns the trash off
and empties it. At a terminal, a setting that keeps less says what it would delete, and asks first.`,
		Example: "distrifs trash set :/ --keep 24h",
	}, cli.Action{
		Use: "list PATH", Flags: "json", ReadOnly: true, Run: run(action{use: remote.Inspect, forUsers: true, run: list}),
		Short:   "List removed files",
		Long:    "Show what was removed at or below PATH, oldest first. A path in a mount needs no credentials.",
		Example: "distrifs trash list /mnt/distrifs/projects",
	}, cli.Action{
		Use: "restore PATH", Flags: "at to dry-run yes json", Run: run(action{use: remote.Modify, forUsers: true, run: restore}),
		Short: "Bring removed files back",
		Long: `Undo the last removal of PATH, or in it if it is a directory that exists. It never overwrites,
asks before it adds to a directory that has files, and fails if anything is missing. A path in
a mount needs no credentials.

--at takes a time as 'trash list', 'stat' or date(1) prints it, 14:30 for today, or an age like 2h.`,
		Example: `distrifs trash restore /mnt/distrifs/projects/site
distrifs trash restore :/notes.txt --at 14:30 --to :/notes.old`,
	}, cli.Action{
		Use: "purge PATH", Flags: "yes json", Run: run(action{use: remote.Modify, forUsers: true, run: purge}),
		Short: "Delete removed files for good",
		Long: `Delete for good what 'trash list' shows. At a terminal, say how much that is, and ask first.
On a path in a mount it needs no credentials, and then deletes only the files that you own.`,
		Example: "distrifs trash purge :/projects/site",
	})
	return c
}

// run connects to the cluster, or else to a mount, and runs the action.
func (v *invocation) run(ctx context.Context, a action) error {
	return remote.WithConnections("trash", func(conns *remote.Connections) (err error) {
		v.client, v.path, err = conns.Open(ctx, v.operands[0])
		if err != nil && a.forUsers {
			return volumepath.ThroughMount(ctx, v.path, a.use, err, func(m *selfservice.Mount, at remote.Location) error {
				if err := v.useMount(m, at); err != nil {
					return err
				}
				return a.run(ctx, v)
			})
		}
		if err == nil {
			err = v.openDestination(ctx, conns)
		}
		if err != nil {
			return err
		}
		return a.run(ctx, v)
	})
}

func (v *invocation) parse(flags *pflag.FlagSet, now time.Time) (err error) {
	if keep := flags.Lookup("keep"); keep != nil && !keep.Changed {
		return cli.Usagef("missing --keep: give a duration such as 24h, or 0 to turn the trash off")
	}
	flags.VisitAll(func(f *pflag.Flag) {
		if !f.Changed {
			return
		}
		var bad error
		switch text := f.Value.String(); f.Name {
		case "keep":
			v.keep, bad = cli.ParseDuration(text)
		case "max":
			if v.max, bad = cli.ParseSize(text); v.max > 0 && v.max < proto.BlockSize {
				bad = fmt.Errorf("%q is less than one block, so the trash would be emptied; give a unit, as in 10G", text)
			}
		case "at":
			v.at, bad = parseTime(text, now)
		}
		if bad != nil && err == nil {
			err = cli.Usagef("--%s: %v", f.Name, bad)
		}
	})
	return err
}

// useMount makes the action run through a mount.
func (v *invocation) useMount(m *selfservice.Mount, at remote.Location) (err error) {
	v.client, v.mount, v.path, v.operands[0] = nil, m, at, at
	if len(v.operands) == 1 {
		return nil
	}
	v.operands[1] = volumepath.Localize(m, v.operands[1], remote.Modify)
	if to := v.operands[1]; !to.IsInMount() {
		return cli.Usagef("--to %s: without credentials, it must be a writable path in the same mount", to)
	}
	v.to, err = m.Resolve(v.operands[1].Text)
	return err
}

// openDestination resolves --to, if it is given.
func (v *invocation) openDestination(ctx context.Context, conns *remote.Connections) error {
	if len(v.operands) == 1 {
		return nil
	}
	other, to, err := conns.Open(ctx, v.operands[1])
	if err == nil && (other.Cluster() != v.client.Cluster() || other.Root() != v.client.Root()) {
		return cli.Usagef("%s and %s are in different clusters or exports", v.path, to)
	}
	v.to = to.Path
	return err
}
