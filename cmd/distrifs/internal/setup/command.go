//go:build linux

package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/confirm"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/security"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/disk"
)

const lockFile = "/run/distrifs-setup.lock"

type options struct {
	join, advertise, mount string
	disks                  []string
	token                  auth.JoinToken // zero without --join
	dryRun                 bool

	undo, wholeCluster, yes bool
}

// Command returns 'distrifs setup'.
func Command() *cobra.Command {
	c := &cobra.Command{
		Use:   "setup [--join SERVER [TOKEN-FILE] | --undo]",
		Short: "Make this host a server or a client of a cluster",
		Args:  cobra.ArbitraryArgs,
		Long: `Set up this host, as root, after installing the package. Without --join, the first server
creates a secure cluster and prints the lines to run on the other hosts. The first three servers
run a master, and each runs a chunkserver. A client gets a mount and a line in /etc/fstab, and
its mount point refuses writes while nothing is mounted there.

Names, ports, clocks and disks are checked before anything changes. Data and existing settings
are kept, so it is safe to run the command again: after a failure, to add a disk or a mount,
or on a master's host to get new lines for other hosts.

With --join, setup asks for the token, or reads it from standard input or from TOKEN-FILE.

A host that replaces a lost one joins like any other. It may have the old name or the old data
disks. If its name is new, run 'distrifs hosts retire' for the old one afterwards.

--undo stops this host's servers, and removes their data, the credentials, the settings and the
mounts that setup has made. It asks first, and refuses while other hosts count on this one.`,
		Example: `distrifs setup --disk /srv/disk1
distrifs setup --join server1 --disk /srv/disk1 --disk /srv/disk2
distrifs setup --join server1 --mount /mnt/distrifs <token.txt
distrifs setup --undo --dry-run`,
	}
	var o options
	flags := c.Flags()
	flags.StringVar(&o.join, "join", "", "join the cluster that has a master on this `server` (host[:port], comma-separated)")
	flags.StringArrayVar(&o.disks, "disk", nil, "store data on the disk that is mounted at this `directory`; repeat for each")
	flags.StringVar(&o.mount, "mount", "", "mount the cluster at this `directory`, now and at every boot")
	flags.StringVar(&o.advertise, "advertise", "", "`name` or IP address at which the other hosts reach this server (default: the address that it is set to listen on, or its host name)")
	cli.MarkSettings(flags, "join", "disk", "mount", "advertise")
	flags.BoolVar(&o.dryRun, "dry-run", false, "make the checks and print the steps, but change nothing")
	flags.BoolVar(&o.undo, "undo", false, "start over: destroy this host's data and undo its setup")
	flags.BoolVar(&o.wholeCluster, "whole-cluster", false, "with --undo: the whole cluster is being destroyed, so do not ask whether it needs this host")
	yes := confirm.Flag(flags)
	c.RunE = cli.Run(func(ctx context.Context, args []string) (err error) {
		switch o.yes = *yes; {
		case o.undo && (len(args) > 0 || o.join+o.mount+o.advertise != "" || len(o.disks) > 0):
			return cli.Usagef("--undo applies to the whole host, and takes no token, --join, --disk, --mount or --advertise")
		case o.wholeCluster && !o.undo:
			return cli.Usagef("--whole-cluster needs --undo")
		case flags.Changed("master") && o.join == "" && !o.undo:
			return cli.Usagef("setup does not use --master or DISTRIFS_MASTER; unset it, or pass --join SERVER")
		case flags.Changed("credentials"):
			return cli.Usagef("setup does not use --credentials or DISTRIFS_CREDENTIALS: the services expect theirs in fixed places")
		case len(args) > 0 && o.join == "" || len(args) > 1:
			return cli.Usagef("unexpected argument %q: a token needs --join SERVER, and each disk its own --disk", args[len(args)-1])
		case auth.HasToken(o.join):
			return cli.Usagef("--join needs a server's name; setup then asks for the token")
		case len(o.disks) == 0 && o.mount == "" && !o.undo:
			return cli.Usagef("pass --disk DIRECTORY for a server, or --mount DIRECTORY for a client")
		case o.join != "":
			if o.token, err = security.FindToken(ctx, args, "", os.Stdin); err != nil {
				return err
			}
		}
		return run(ctx, o)
	})
	return c
}

// checkToken refuses a token that gives too little, and also an administrator's on a mere client.
func (o *options) checkToken() error {
	switch role, server := o.token.Role, len(o.disks) > 0; {
	case role == "":
	case server && role != auth.RoleAdmin && role != auth.RoleChunkserver:
		return fmt.Errorf("a token for the role %s makes no server: --disk needs one for the role admin or chunkserver", role)
	case o.mount != "" && role != auth.RoleClient && !(server && role == auth.RoleAdmin):
		return fmt.Errorf("this token is for the role %s, and --mount needs one for the role client", role)
	}
	return nil
}

func run(ctx context.Context, o options) error {
	if err := o.checkToken(); err != nil {
		return err
	}
	if os.Geteuid() != 0 {
		return errors.New("setup must run as root")
	}
	if !o.dryRun {
		lock, err := disk.OS.Lock(lockFile)
		if err != nil {
			return fmt.Errorf("another setup may be running: %w", err)
		}
		defer lock.Close()
	}
	p := &plan{options: o}
	prepare := p.prepare
	if o.undo {
		prepare = p.prepareUndo
	}
	if err := prepare(ctx); err != nil {
		return err
	}
	fmt.Println("All checks passed.")
	for _, note := range p.notes {
		fmt.Println("Note:", cli.OneLine(note))
	}
	if o.undo && len(p.steps) > 0 {
		if err := confirm.Required(ctx, o.yes || o.dryRun, cmp.Or(shortList(p.masters...), "an unknown address"), p.destruction()); err != nil {
			return err
		}
	}
	for i, s := range p.steps {
		fmt.Printf("[%d/%d] %s\n", i+1, len(p.steps), cli.OneLine(s.text))
		if o.dryRun {
			continue
		}
		if err := s.take(ctx); ctx.Err() != nil {
			return context.Cause(ctx)
		} else if err != nil {
			return fmt.Errorf("step %d failed: %w; correct that, and run the same command again", i+1, err)
		}
	}
	if o.dryRun {
		fmt.Println("This was a dry run, and nothing has changed.")
		return nil
	}
	if o.undo {
		fmt.Println("This host is not set up any more.")
		return nil
	}
	return p.printNextSteps(ctx)
}
