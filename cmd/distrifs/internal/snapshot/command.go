package snapshot

import (
	"context"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/confirm"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/selfservice"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/volumepath"
	"github.com/distrifs/distrifs/cmd/internal/cli"
)

// action is a subcommand. Its first operand is PATH.
type action struct {
	name     string
	operands string // for its usage; one in brackets may be left out, and one with dots repeated
	use      remote.Use
	flags    []string                // that apply to it, besides --json
	check    func(*invocation) error // optional; runs before the cluster is contacted
	run      func(context.Context, *invocation) error
}

var actions = []action{
	{name: "create", operands: "PATH NAME", use: remote.Modify, run: create},
	{name: "delete", operands: "PATH NAME...", use: remote.Modify, run: remove},
	{name: "list", operands: "[PATH]", use: remote.Inspect, run: list},
	{name: "diff", operands: "PATH OLD [NEW]", use: remote.Inspect, run: diff},
	{name: "clone", operands: "PATH NAME DEST", use: remote.Inspect, run: clone},
	{name: "restore", operands: "PATH NAME", use: remote.Modify, flags: []string{"dry-run"}, run: restore},
	{name: "schedule", operands: "[PATH]", use: remote.Modify, flags: []string{"every", "keep", "remove", "at", "yes"}, check: checkSchedule, run: schedule},
	{name: "access", operands: "PATH", use: remote.Modify, flags: []string{"users"}, check: checkAccess, run: access},
}

// invocation is one run of an action.
type invocation struct {
	flags  *pflag.FlagSet
	master string   // the default one
	args   []string // the operands after PATH
	out    io.Writer
	asJSON bool
	rule   ruleFlags
	users  string

	yes, dryRun bool
	everywhere  bool // there is no PATH

	// These are not set during a check.
	client *client.Client
	mount  *selfservice.Mount // instead of client, for a user without credentials
	at     remote.Location
}

// Command returns 'distrifs snapshot'.
func Command(master *string) *cobra.Command {
	var names []string
	for _, a := range actions {
		names = append(names, a.name)
	}
	c := &cobra.Command{
		Use:   "snapshot " + strings.Join(names, "|") + " PATH [NAME...]",
		Short: "Take, restore, compare and schedule snapshots of a directory",
		Long: `A snapshot is a read-only copy of a volume at one instant, under PATH/.snapshots/NAME. It
has every write that returned before it was requested, on any mount, and takes space only as
the volume changes. A plain directory becomes a volume with its first snapshot or schedule.

  create PATH NAME       takes a snapshot, and returns when it is durable
  delete PATH NAME...    deletes some; their space is freed in the background
  list [PATH]            shows them, and the data that deleting each would free; without
                         PATH, those of all volumes, and the schedules
  diff PATH OLD [NEW]    shows what was added (+), removed (-), modified (M) or renamed (R);
                         without NEW, until now
  clone PATH NAME DEST   makes a writable copy, which shares its data, in the new volume DEST
  restore PATH NAME      returns PATH to a snapshot, after taking one of its present state;
                         meanwhile PATH is read-only; --dry-run only lists the changes
  schedule [PATH]        shows the rules for automatic snapshots; --every and --keep set the
                         rule for one interval, and --every with --remove removes it
  access PATH            shows whether users can read the snapshots; --users=none closes them
                         to all but root, and --users=read opens them again

A snapshot keeps the permissions that its files had, but runs no set-ID program.
On a path in a mount, 'list' needs no credentials.
With --at, a rule of whole days runs at that local time, in summer and in winter. The rule
stores the zone. At a terminal, a smaller --keep says what it would delete, and asks first.
A rule deletes only its own snapshots, and skips the runs that it has missed. After the first
snapshot of a cluster, clients of releases without snapshots can only read.`,
		Example: `distrifs snapshot create :/projects before-upgrade
distrifs snapshot list /mnt/distrifs/projects
distrifs snapshot schedule :/projects --every 1h --keep 24
distrifs snapshot schedule :/projects --every 1d --at 02:30 --keep 30
distrifs snapshot access :/projects --users=none
distrifs snapshot restore :/projects before-upgrade`,
	}
	v := &invocation{flags: c.Flags()}
	asJSON := output.JSONFlag(c)
	v.rule.add(c.Flags())
	c.Flags().StringVar(&v.users, "users", "", "with access: what users other than root may do in snapshots, `none|read`")
	cli.CommandLineOnly(c.Flags().Lookup("users"))
	yes := confirm.Flag(c.Flags())
	c.Flags().BoolVar(&v.dryRun, "dry-run", false, "with restore: list what it would change and refuse, and change nothing")
	var chosen action
	c.Args = func(c *cobra.Command, args []string) (err error) {
		if len(args) == 0 {
			return cli.Args(2, -1)(c, args)
		}
		i := slices.Index(names, args[0])
		if i < 0 {
			return cli.Usagef("unknown action %q: expected one of %s", args[0], strings.Join(names, ", "))
		}
		chosen = actions[i]
		return chosen.checkArgs(c.Flags(), args[1:])
	}
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		v.master, v.args, v.out, v.asJSON = *master, args[min(2, len(args)):], output.Stdout(ctx), *asJSON
		v.yes, v.everywhere = *yes, len(args) == 1
		if chosen.check != nil {
			if err := chosen.check(v); err != nil {
				return err
			}
		}
		use := chosen.use
		if chosen.name == "schedule" && v.rule.every == "" || chosen.name == "access" && v.users == "" {
			use = remote.Inspect
		}
		var viaMount func(*selfservice.Mount, remote.Location) error
		if chosen.name == "list" && !v.everywhere {
			viaMount = func(m *selfservice.Mount, at remote.Location) error {
				v.mount, v.at = m, at
				return chosen.run(ctx, v)
			}
		}
		return volumepath.WithOrThroughMount(ctx, "snapshot", cli.OrDefault(args[1:], ":/")[0], *master, use, func(c *client.Client, at remote.Location) error {
			if v.client, v.at = c, at; v.everywhere {
				v.at.Path = c.Export().Path
			}
			return chosen.run(ctx, v)
		}, viaMount)
	})
	return c
}

func (a action) checkArgs(flags *pflag.FlagSet, args []string) error {
	most := len(strings.Fields(a.operands))
	if len(args) < most-strings.Count(a.operands, "[") || len(args) > most && !strings.HasSuffix(a.operands, "...") {
		return cli.Usagef("expected: distrifs snapshot %s %s", a.name, a.operands)
	}
	for _, other := range actions {
		for _, name := range other.flags {
			if flags.Changed(name) && !slices.Contains(a.flags, name) {
				return cli.Usagef("--%s does not apply to 'snapshot %s'", name, a.name)
			}
		}
	}
	return nil
}
