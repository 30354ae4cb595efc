package trash

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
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

// action is a subcommand. Its only operand is PATH.
type action struct {
	name     string
	use      remote.Use
	flags    []string // that apply to it, besides --json
	forUsers bool     // it works through a mount, without credentials
	run      func(context.Context, *invocation) error
}

var actions = []action{
	{"set", remote.Modify, []string{"keep", "max", "yes"}, false, set},
	{"list", remote.Inspect, nil, true, list},
	{"restore", remote.Modify, []string{"at", "to", "yes", "dry-run"}, true, restore},
	{"purge", remote.Modify, []string{"yes"}, false, purge},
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
		Use:   "trash set|list|restore|purge PATH",
		Short: "Keep removed files for a while, and bring them back",
		Long: `With the trash on, a volume keeps the files that are removed, or replaced by a rename. Of the
quotas, they count only in a total. The oldest go early at --max, and when space is short.

  set PATH       keeps them for --keep, and makes a plain directory a volume; --keep 0 turns
                 the trash off and empties it
  list PATH      shows what was removed at or below PATH, oldest first
  restore PATH   undoes the last removal of PATH, or in it if it is a directory that exists;
                 with --at, brings back what was there then; it never overwrites, asks before
                 it adds to a directory that has files, and fails if anything is missing
  purge PATH     deletes for good what 'list' shows

At a terminal, 'purge' and a setting that keeps less say what they would delete, and ask first.
You see and restore what you removed, what you own, and what was in your directories. On a path
in a mount, 'list' and 'restore' need no credentials.
TIME is a time as 'list', 'stat' or date(1) prints it, 14:30 for today, or an age such as 2h.`,
		Example: `distrifs trash set :/ --keep 24h
distrifs trash list /mnt/distrifs/projects
distrifs trash restore /mnt/distrifs/projects/site
distrifs trash restore :/notes.txt --at 14:30 --to :/notes.old`,
	}
	flags, asJSON := c.Flags(), output.JSONFlag(c)
	for _, f := range [][2]string{
		{"keep", "keep removed files for this `duration`, such as 24h or 7d"},
		{"max", "keep at most this `size` of data (default: no limit)"},
		{"at", "restore what existed at this `time`"},
		{"to", "restore to this new `path`, in the same volume"},
	} {
		flags.String(f[0], "", f[1])
		cli.CommandLineOnly(flags.Lookup(f[0]))
	}
	yes := confirm.Flag(flags)
	dryRun := flags.Bool("dry-run", false, "list what a restore would bring back and what it could not, and change nothing")
	var chosen action
	c.Args = func(c *cobra.Command, args []string) (err error) {
		if len(args) == 0 {
			return cli.Args(2, 2)(c, args)
		}
		chosen, err = choose(flags, args)
		return err
	}
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		v := &invocation{out: output.Stdout(ctx), asJSON: *asJSON, yes: *yes, dryRun: *dryRun}
		if err := v.parse(flags, time.Now()); err != nil {
			return err
		}
		if chosen.name == "set" {
			chosen.use |= remote.Follow // the others act on a symlink itself, as rm does
		}
		paths := args[1:]
		if chosen.forUsers {
			paths[0] = remote.FromOutput(c, paths[0])
		}
		if flags.Changed("to") {
			paths = append(paths, remote.FromOutput(c, flags.Lookup("to").Value.String()))
		}
		var err error
		if v.operands, err = remote.ParseAll(paths, *master, chosen.use); err != nil {
			return err
		}
		verb := "trash"
		if v.dryRun {
			verb = "trash restore --dry-run"
		}
		return remote.WithConnections("trash", func(conns *remote.Connections) (err error) {
			v.client, v.path, err = conns.Open(ctx, v.operands[0])
			if err != nil && chosen.forUsers {
				return volumepath.ThroughMount(ctx, verb, v.path, chosen.use, err, func(m *selfservice.Mount, at remote.Location) error {
					if err := v.useMount(m, at); err != nil {
						return err
					}
					return chosen.run(ctx, v)
				})
			}
			if err == nil {
				err = v.openDestination(ctx, conns)
			}
			if err != nil {
				return err
			}
			return volumepath.ExplainOldMaster(verb, v.path, chosen.run(ctx, v))
		})
	})
	return c
}

func choose(flags *pflag.FlagSet, args []string) (a action, err error) {
	var names []string
	for _, a := range actions {
		names = append(names, a.name)
	}
	i := slices.Index(names, args[0])
	if i < 0 {
		return a, cli.Usagef("unknown action %q: expected one of %s", args[0], strings.Join(names, ", "))
	}
	if a = actions[i]; len(args) != 2 {
		return a, cli.Usagef("expected: distrifs trash %s PATH", a.name)
	}
	for _, other := range actions {
		for _, name := range other.flags {
			if flags.Changed(name) && name == "yes" && !slices.Contains(a.flags, name) {
				return a, cli.Usagef("--yes does not apply to 'trash %s'", a.name)
			} else if flags.Changed(name) && !slices.Contains(a.flags, name) {
				return a, cli.Usagef("--%s applies only to 'trash %s'", name, other.name)
			}
		}
	}
	if a.name == "set" && !flags.Changed("keep") {
		return a, cli.Usagef("missing --keep: give a duration such as 24h, or 0 to turn the trash off")
	}
	return a, nil
}

func (v *invocation) parse(flags *pflag.FlagSet, now time.Time) (err error) {
	flags.Visit(func(f *pflag.Flag) {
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
