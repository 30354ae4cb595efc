package mirror

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/confirm"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/login"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/tools/mirror"
)

// The flags that name credentials.
const sourceFlag, targetFlag = "source-credentials", "target-credentials"

// invocation is one run of an action.
type invocation struct {
	flags  *pflag.FlagSet
	master string // the default one
	args   []string
	out    io.Writer
	asJSON bool
	repair bool

	once  bool
	every string
	keep  uint32
	rate  *cli.Rate
	undo  bool
	force bool
	yes   *bool

	typedOnce, typedEvery bool // on the command line, which overrides the environment
}

// Command returns 'distrifs mirror'.
func Command(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "mirror SOURCE TARGET",
		Short: "Keep a copy of a volume in a second cluster",
		Long: `Copies SOURCE to TARGET, which must be new or empty, and then its changes, in rounds.
Each round ends with a snapshot under TARGET/.snapshots that equals one of SOURCE. An
interrupted round is resumed. Only the mirror can change TARGET until it is promoted.
A round sends again what TARGET has lost, and compares the trees if it keeps failing.

To fail back, mirror the promoted target to its former source, and then promote that.
This undoes what the former source has got since the last round. Without --force-failback,
it is refused if a file there is open for writing, or has changed since the promotion. The
exit status is 2 if the two must not be mirrored.`,
		Example: "distrifs mirror main:/projects offsite:/projects --every 5m --keep 30",
	}
	v := &invocation{flags: c.Flags()}
	asJSON := output.JSONFlag(c)
	c.Flags().BoolVar(&v.once, "once", false, "exit when the target is current")
	c.Flags().StringVar(&v.every, "every", "5m", "the `interval` between the starts of rounds")
	c.Flags().Uint32Var(&v.keep, "keep", 0, "the `number` of recent rounds that the target keeps, and of daily ones up to 30 (default: as before, at first 30)")
	v.rate = cli.RateFlag(c.Flags(), "rate", 0, "the most file data to send, such as 100MiB/s or 800Mbit/s; 0: no limit")
	c.Flags().String(sourceFlag, "", "the `directory` with the credentials for SOURCE (default: as --credentials)")
	c.Flags().String(targetFlag, "", "the `directory` with the credentials for TARGET (default: as --credentials)")
	cli.MarkSettings(c.Flags(), "once", "every", "keep", "rate", sourceFlag, targetFlag)
	c.Flags().BoolVar(&v.undo, "undo-promotion", false, "make a promoted TARGET the target again; a snapshot keeps its changes")
	c.Flags().BoolVar(&v.force, "force-failback", false, "roll back a former source that is in use; a snapshot keeps its changes")
	c.Flags().BoolVar(&v.repair, "repair", false, "mend TARGET, and give SOURCE the data that it has lost")
	v.yes = confirm.Flag(c.Flags())
	source := c.Flags().String("source", "", "the `path` SOURCE, for a settings file")
	target := c.Flags().String("target", "", "the `path` TARGET, for a settings file")
	cli.MarkSettings(c.Flags(), "source", "target")
	with := func(action func(context.Context, *invocation) error) cli.RunFunc {
		return cli.Run(func(ctx context.Context, args []string) error {
			v.master, v.args, v.out, v.asJSON = *master, args, output.Stdout(ctx), *asJSON
			return action(ctx, v)
		})
	}
	cli.AddActions(c, cli.Action{
		Flags: "once every keep rate undo-promotion force-failback yes source target source-credentials target-credentials json", Ignores: "repair=false",
		Run: func(c *cobra.Command, args []string) error {
			if len(args) == 0 && *source != "" && *target != "" {
				args = []string{*source, *target}
			}
			if err := cli.Args(2, 2)(c, args); err != nil {
				return err
			}
			return with(run)(c, args)
		},
	}, cli.Action{
		Use: "status [[SOURCE] TARGET]", Flags: "source-credentials target-credentials json", Ignores: "repair=false", ReadOnly: true, Run: with(status),
		Short:   "Show the lag of mirrors",
		Long:    "Show the lag of a mirror. A single path may be either end. Without a path, show all mirrors.",
		Example: "distrifs mirror status offsite:/projects",
	}, cli.Action{
		Use: "verify SOURCE TARGET", Flags: "repair source-credentials target-credentials json", Run: with(verify),
		Short:   "Compare the two ends of a mirror",
		Long:    "Read and compare the last round at both ends. --repair mends what differs.",
		Example: "distrifs mirror verify main:/projects offsite:/projects",
	}, cli.Action{
		Use: "promote TARGET", Flags: "target-credentials json", Ignores: "source-credentials repair=false", Run: with(promote),
		Short:   "Make a target writable",
		Long:    "Return TARGET to its last round and make it writable. To fail back, see 'distrifs mirror --help'.",
		Example: "distrifs mirror promote offsite:/projects",
	}, cli.Action{
		Use: "forget PATH [PEER]", Flags: "source-credentials target-credentials json", Ignores: "repair=false", Run: with(forget),
		Short:   "End a mirror",
		Long:    "End a mirror at its source, or at a promoted target, and release the snapshot that it holds there.",
		Example: "distrifs mirror forget main:/projects",
	})
	c.Args = func(c *cobra.Command, args []string) error { // runs before the environment is read
		v.typedOnce, v.typedEvery = v.flags.Changed("once"), v.flags.Changed("every")
		if len(args) > 0 && !strings.ContainsAny(args[0], ":/") {
			if _, err := os.Lstat(args[0]); err != nil {
				return cli.Usagef("unknown action %q: expected a path, or one of status, verify, promote, forget", args[0])
			}
		}
		if len(args) > 0 && (v.flags.Changed("source") || v.flags.Changed("target")) {
			return cli.Usagef("give SOURCE and TARGET either as arguments or as flags")
		}
		return nil
	}
	return c
}

func (v *invocation) options() (opts mirror.Options, err error) {
	once, every := v.typedOnce, v.typedEvery
	switch v.once = v.once && (once || !every); {
	case v.once && v.flags.Changed("every") && once == every:
		return opts, cli.Usagef("--once and --every exclude each other")
	case v.flags.Changed("keep") && (v.keep == 0 || v.keep > mirror.MaxKeep):
		return opts, cli.Usagef("--keep must be from 1 to %d", mirror.MaxKeep)
	case *v.rate != 0 && *v.rate < 1<<10:
		return opts, cli.Usagef("--rate is %d bytes per second, and must be at least 1KiB/s; give a unit, as in 100MiB/s or 800Mbit/s", *v.rate)
	}
	if opts.Keep, opts.Rate, opts.UndoPromotion, opts.ForceFailback = v.keep, int64(*v.rate), v.undo, v.force; v.once {
		return opts, nil
	}
	if opts.Every, err = cli.ParseDuration(v.every); err != nil {
		return opts, cli.Usagef("invalid --every %q: %v", v.every, err)
	}
	if opts.Every < time.Second || opts.Every/time.Second > math.MaxUint32 {
		return opts, cli.Usagef("--every must be from 1 s to 136 years")
	}
	return opts, nil
}

// withEnd calls use with a client of its own for a path. Only one that locks a target has leases:
// they end the lock of a dead process, but at a source they would delay the writers.
func (v *invocation) withEnd(ctx context.Context, text, flag string, locks bool, use func(mirror.End) error) error {
	return v.withLocation(ctx, text, flag, locks, func(end mirror.End, _ remote.Location) error { return use(end) })
}

func nameOf(master, path string) string {
	return output.Printable(master + ":" + remote.DisplayPath(path))
}

// withLocation is withEnd for a caller that also needs the location.
func (v *invocation) withLocation(ctx context.Context, text, flag string, locks bool, use func(mirror.End, remote.Location) error) error {
	parsed, err := remote.ParseAll([]string{text}, v.master, remote.Inspect|remote.Follow)
	if err != nil {
		return err
	}
	user, connected := login.From(ctx), false
	err = remote.WithOwnClient(login.With(ctx, cmp.Or(v.credentials(flag), user.Dir), user.Roles), "mirror", parsed[0],
		func(opts *client.Options) {
			opts.NoLeases, opts.NamesBehind, opts.Cred = !locks, locks, client.Cred{Umask: 0o077} // root
		},
		func(c *client.Client, at remote.Location) error {
			connected = true
			return use(mirror.End{Client: c, Path: at.Path, Name: nameOf(at.Master, at.Path)}, at)
		})
	// The advice must name the flag that is in effect, and not apply to both clusters.
	if err != nil && !connected && (len(v.args) == 2 || v.credentials(flag) != "") {
		return errors.New(strings.ReplaceAll(err.Error(), "--credentials", "--"+flag))
	}
	return err
}

func (v *invocation) credentials(flag string) string { return v.flags.Lookup(flag).Value.String() }

// withBoth connects to the ends that the two operands name.
func (v *invocation) withBoth(ctx context.Context, locks bool, use func(source, target mirror.End) error) error {
	if _, err := remote.ParseAll(v.args, v.master, remote.Inspect|remote.Follow); err != nil {
		return err
	}
	return v.withEnd(ctx, v.args[0], sourceFlag, false, func(source mirror.End) error {
		return v.withEnd(ctx, v.args[1], targetFlag, locks, func(target mirror.End) error { return use(source, target) })
	})
}

// withOne connects to the first operand, which may be either end.
func (v *invocation) withOne(ctx context.Context, use func(mirror.End) error) error {
	return v.withEither(ctx, v.args[0], func(end mirror.End, _ remote.Location) error { return use(end) })
}

func (v *invocation) withEither(ctx context.Context, text string, use func(mirror.End, remote.Location) error) error {
	switch {
	case v.credentials(targetFlag) == "":
		return v.withLocation(ctx, text, sourceFlag, false, use)
	case v.credentials(sourceFlag) == "":
		return v.withLocation(ctx, text, targetFlag, false, use)
	}
	return cli.Usagef("one path needs only one directory of credentials; give it with --credentials")
}
