package snapshot

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/volumepath"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// ruleFlags are the flags of 'snapshot schedule'.
type ruleFlags struct {
	every    string
	keep     uint32
	remove   bool
	interval time.Duration // every, once it is checked
}

func (f *ruleFlags) add(flags *pflag.FlagSet) {
	flags.StringVar(&f.every, "every", "", "schedule: the `interval` between snapshots, such as 15m, 1h or 7d")
	flags.Uint32Var(&f.keep, "keep", 0, "schedule: the `number` of this rule's snapshots to keep")
	flags.BoolVar(&f.remove, "remove", false, "schedule: remove the rule for --every, and keep its snapshots")
	for _, name := range []string{"every", "keep", "remove"} {
		cli.CommandLineOnly(flags.Lookup(name))
	}
}

func checkSchedule(v *invocation) (err error) {
	f, keep := &v.rule, v.flags.Changed("keep")
	switch {
	case !v.flags.Changed("every") && (keep || f.remove):
		return cli.Usagef("--every must name the rule's interval")
	case !v.flags.Changed("every"):
		return nil
	case keep == f.remove:
		return cli.Usagef("--every needs either --keep or --remove")
	case keep && f.keep == 0:
		return cli.Usagef("--keep must be at least 1; --remove ends a schedule")
	}
	if f.interval, err = cli.ParseDuration(f.every); err != nil {
		return cli.Usagef("invalid --every %q: %v", f.every, err)
	}
	return nil
}

func intervalOf(rule *pb.SnapshotSchedule) time.Duration {
	return time.Duration(rule.EverySeconds) * time.Second
}

// schedule changes a rule if the flags name one, and shows all.
func schedule(ctx context.Context, v *invocation) error {
	if v.rule.every != "" {
		if err := changeRule(ctx, v); err != nil {
			return err
		}
	}
	reply, err := v.client.Snapshots(ctx, v.at.Path, false)
	if err != nil {
		return err
	}
	if v.asJSON {
		rows := []map[string]any{}
		for _, rule := range reply.Schedules {
			rule.Path = volumepath.Name(v.at)
			rows = append(rows, output.Object(rule.ProtoReflect()))
		}
		return output.WriteJSON(v.out, rows)
	}
	if len(reply.Schedules) == 0 {
		_, err := fmt.Fprintf(v.out, "%s has no schedule\n", volumepath.Name(v.at))
		return err
	}
	table := output.Table(v.out)
	fmt.Fprintln(table, "EVERY\tKEEP\tSTATE")
	for _, rule := range reply.Schedules {
		state := "active"
		if rule.Fault != "" {
			state = "FAILING: " + output.Printable(rule.Fault)
		}
		fmt.Fprintf(table, "%s\t%d\t%s\n", proto.FormatDuration(intervalOf(rule)), rule.Keep, state)
	}
	return table.Flush()
}

func changeRule(ctx context.Context, v *invocation) error {
	if v.rule.remove {
		before, err := v.client.Snapshots(ctx, v.at.Path, false)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(before.Schedules, func(rule *pb.SnapshotSchedule) bool { return intervalOf(rule) == v.rule.interval }) {
			return fmt.Errorf("%s has no schedule with the interval %s", volumepath.Name(v.at), proto.FormatDuration(v.rule.interval))
		}
	}
	reply, err := v.client.ScheduleSnapshots(ctx, v.at.Path, v.rule.interval, v.rule.keep)
	volumepath.Announce(v.at, reply.GetMade())
	return err
}
