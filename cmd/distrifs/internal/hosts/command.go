package hosts

import (
	"context"
	"os"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/confirm"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/internal/cli"
)

// Command returns 'distrifs hosts'.
func Command(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "hosts",
		Short: "List the hosts, or reboot, upgrade or retire one",
		Long: `Work on a whole host: its master, chunkserver, mounts and identities. The default action is
'list'. The others can be repeated after an interruption. To add a host, use 'distrifs setup'.`,
	}
	t := &task{}
	asJSON, yes := output.JSONFlag(c), confirm.Flag(c.Flags())
	c.Flags().BoolVar(&t.dryRun, "dry-run", false, "make the checks and print the steps, but change nothing")
	connected := func(ctx context.Context, run func() error) (err error) {
		if t.conn, err = control.Dial(ctx, *master); err != nil {
			return err
		}
		defer t.conn.Close()
		return run()
	}
	onHost := func(run func(context.Context) error) cli.RunFunc {
		return cli.Run(func(ctx context.Context, args []string) error {
			if len(args) > 0 {
				if t.name = args[0]; t.name == "" { // an unset variable must not mean this host
					return cli.Usagef("HOST is empty: expected a name from 'distrifs hosts'")
				}
			}
			return connected(ctx, func() error { return run(ctx) })
		})
	}
	list := onHost(func(ctx context.Context) error {
		v, err := t.observe(ctx)
		if err != nil {
			return err
		} else if *asJSON {
			return writeJSON(os.Stdout, v)
		}
		return writeTable(os.Stdout, v)
	})
	cli.AddActions(c, cli.Action{Flags: "json", ReadOnly: true, Run: list}, cli.Action{
		Use: "list", Flags: "json", ReadOnly: true, Run: list,
		Short:   "List the hosts",
		Long:    "Show each host's master, chunkserver, disks and mounts, the version of its servers, and its state.",
		Example: "distrifs hosts list",
	}, cli.Action{
		Use: "service [HOST]", Flags: "dry-run", Run: onHost(t.service),
		Short: "Prepare a host for a reboot",
		Long: `Start the maintenance of a host, by default this one, and move the leadership away from it.
The command returns when the host may go down. It waits until the previous host has caught up,
and refuses while another is down or in maintenance, or if the cluster would stop without it.

Maintenance ends when the host's chunkserver has restarted, or after an hour.`,
		Example: "distrifs hosts service && reboot\ndistrifs hosts service server2 --dry-run",
	}, cli.Action{
		Use: "upgrade", Flags: "dry-run",
		Run: cli.Run(func(ctx context.Context, _ []string) error {
			return t.upgrade(ctx, func(run func() error) error { return connected(ctx, run) })
		}),
		Short: "Restart this host's servers and mounts after a new package",
		Long: `Restart this host's master, then its chunkserver and then its mounts, so that they run the
installed programs. Open files stay open. The command returns when the next host may follow, and
refuses while another host is down or in maintenance. A host with only mounts needs no
administrator's credentials.`,
		Example: "distrifs hosts upgrade",
	}, cli.Action{
		Use: "retire HOST", Flags: "dry-run yes", Run: onHost(func(ctx context.Context) error { return t.retire(ctx, *yes) }),
		Short: "Take a host out of the cluster for good, alive or dead",
		Long: `Move a host's chunks to the others, remove its master and revoke its identities. The command
returns when the host may be switched off. It refuses to lose data or the quorum.

A dead host can be retired before its replacement exists. If that already runs at the same
address, the command retires only what is left of the old host.`,
		Example: "distrifs hosts retire server4",
	})
	return c
}
