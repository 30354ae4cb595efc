package snapshot

import (
	"context"
	"io"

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
	c := &cobra.Command{
		Use:   "snapshot",
		Short: "Take, restore, compare and schedule snapshots of a directory",
		Long: `A snapshot is a read-only copy of a volume at one instant, under PATH/.snapshots/NAME. It
has every write that returned before it was requested, on any mount, and takes space only as
the volume changes. A plain directory becomes a volume with its first snapshot or schedule.

While a file exists, a user needs its present permissions as well as those in the snapshot.
A snapshot runs no set-ID program.`,
	}
	v := &invocation{flags: c.Flags()}
	asJSON := output.JSONFlag(c)
	v.rule.add(c.Flags())
	c.Flags().StringVar(&v.users, "users", "", "what users other than root may do in snapshots, `none|read`")
	yes := confirm.Flag(c.Flags())
	c.Flags().BoolVar(&v.dryRun, "dry-run", false, "list what it would change and refuse, and change nothing")
	run := func(use remote.Use, check func(*invocation) error, action func(context.Context, *invocation) error) cli.RunFunc {
		return func(c *cobra.Command, args []string) error {
			v.master, v.args, v.out, v.asJSON = *master, args[min(1, len(args)):], output.Stdout(c.Context()), *asJSON
			v.yes, v.everywhere = *yes, len(args) == 0
			if check != nil {
				if err := check(v); err != nil {
					return err
				}
			}
			return v.run(c, cli.OrDefault(args, ":/")[0], use, action)
		}
	}
	cli.AddActions(c, cli.Action{
		Use: "create PATH NAME", Flags: "json", Run: run(remote.Modify, nil, create),
		Short:   "Take a snapshot",
		Long:    "Take a snapshot of PATH, and return when it is durable. It appears as PATH/.snapshots/NAME.",
		Example: "distrifs snapshot create :/projects before-upgrade",
	}, cli.Action{
		Use: "delete PATH NAME...", Flags: "yes json", Run: run(remote.Modify, nil, remove),
		Short:   "Delete snapshots",
		Long:    "Delete snapshots of PATH. At a terminal, ask first. Their space is freed in the background.",
		Example: "distrifs snapshot delete :/projects before-upgrade",
	}, cli.Action{
		Use: "list [PATH]", Flags: "json", ReadOnly: true, Run: run(remote.Inspect, nil, list),
		Short: "List snapshots",
		Long: `Show the snapshots of PATH, and the data that deleting each would free. Without PATH, show
those of all volumes, and the schedules. If PATH has none, show where the snapshots of the
volumes around it have it. In a mount it needs no credentials, and PATH then defaults to '.'.`,
		Example: "distrifs snapshot list /mnt/distrifs/projects",
	}, cli.Action{
		Use: "diff PATH OLD [NEW]", Flags: "json", ReadOnly: true, Run: run(remote.Inspect, nil, diff),
		Short: "Show what has changed since a snapshot",
		Long: `Show what was added (+), removed (-), modified (M) or renamed (R) between the snapshots OLD
and NEW. Without NEW, compare OLD with the present state.`,
		Example: "distrifs snapshot diff :/projects before-upgrade",
	}, cli.Action{
		Use: "clone PATH NAME DEST", Flags: "json", Run: run(remote.Inspect, nil, clone),
		Short:   "Make a writable copy of a snapshot",
		Long:    "Make a writable copy of a snapshot in the new volume DEST. It shares the snapshot's data.",
		Example: "distrifs snapshot clone :/projects before-upgrade :/experiment",
	}, cli.Action{
		Use: "restore PATH NAME", Flags: "dry-run json", Run: run(remote.Modify, nil, restore),
		Short: "Return a directory to a snapshot",
		Long: `Return PATH to a snapshot, after taking one of its present state. Meanwhile PATH is read-only.
It is refused while a file that would change is open for writing.`,
		Example: "distrifs snapshot restore :/projects before-upgrade",
	}, cli.Action{
		Use: "schedule [PATH]", Flags: "every keep at remove yes json", Run: run(remote.Inspect, checkSchedule, schedule),
		Short: "Show or change the rules for automatic snapshots",
		Long: `Show the rules for automatic snapshots. --every and --keep set the rule for one interval,
and --every with --remove removes it.

With --at, a rule of whole days runs at that local time, in summer and in winter. The rule
stores the zone. At a terminal, a smaller --keep says what it would delete, and asks first.
A rule deletes only its own snapshots, and skips the runs that it has missed.`,
		Example: `distrifs snapshot schedule :/projects --every 1h --keep 24
distrifs snapshot schedule :/projects --every 1d --at 02:30 --keep 30`,
	}, cli.Action{
		Use: "access PATH", Flags: "users json", Run: run(remote.Inspect, checkAccess, access),
		Short: "Show or change who can read snapshots",
		Long: `Show whether users can read the snapshots of PATH. --users=none closes them to all but root,
and --users=read opens them again.`,
		Example: "distrifs snapshot access :/projects --users=none",
	})
	return c
}

// run connects to the cluster of path and calls action.
func (v *invocation) run(c *cobra.Command, path string, use remote.Use, action func(context.Context, *invocation) error) error {
	if v.rule.every != "" || v.users != "" { // without them, 'schedule' and 'access' only report
		use = remote.Modify
	}
	var viaMount func(*selfservice.Mount, remote.Location) error
	if c.Name() == "list" {
		viaMount = func(m *selfservice.Mount, at remote.Location) (err error) {
			if v.everywhere { // a mount lists no volumes
				if at.Path, err = m.Resolve("."); err != nil {
					return cli.Usagef("without credentials, give a PATH in a mount")
				}
			}
			v.mount, v.at, v.everywhere = m, at, false
			return action(c.Context(), v)
		}
	}
	return volumepath.WithOrThroughMount(c.Context(), "snapshot", path, v.master, use, func(open *client.Client, at remote.Location) error {
		if v.client, v.at = open, at; v.everywhere {
			v.at.Path = open.Export().Path
		}
		return action(c.Context(), v)
	}, viaMount)
}
