package snapshot

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/pflag"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/confirm"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/volumepath"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// ruleFlags are the flags of 'snapshot schedule'.
type ruleFlags struct {
	every           string
	keep            uint32
	remove          bool
	interval        time.Duration // every, once it is checked
	at, clock, zone string        // --at, and its parts once it is checked
}

func (f *ruleFlags) add(flags *pflag.FlagSet) {
	flags.StringVar(&f.every, "every", "", "the `interval` between snapshots, such as 15m, 1h or 7d")
	flags.Uint32Var(&f.keep, "keep", 0, "the `number` of this rule's snapshots to keep")
	flags.BoolVar(&f.remove, "remove", false, "remove the rule for --every, and keep its snapshots")
	flags.StringVar(&f.at, "at", "", "the `time` of day, such as 02:30 in this machine's zone, '02:30 UTC', or none")
}

func checkSchedule(v *invocation) (err error) {
	f, keep, at := &v.rule, v.flags.Changed("keep"), v.flags.Changed("at")
	every := v.flags.Changed("every") || at
	if at && !v.flags.Changed("every") {
		f.every = "1d"
	}
	switch {
	case !every && (keep || f.remove):
		return cli.Usagef("--every must name the rule's interval")
	case !every:
		return nil
	case v.everywhere:
		return cli.Usagef("expected: distrifs snapshot schedule PATH")
	case at && (f.remove || !keep):
		return cli.Usagef("--at needs --keep; a rule is removed by its interval alone")
	case keep == f.remove:
		return cli.Usagef("--every needs either --keep or --remove")
	case keep && f.keep == 0:
		return cli.Usagef("--keep must be at least 1; --remove ends a schedule")
	}
	if f.interval, err = cli.ParseDuration(f.every); err != nil {
		return cli.Usagef("invalid --every %q: %v", f.every, err)
	}
	if at {
		f.clock, f.zone, err = parseTimeOfDay(f.at)
	}
	if f.clock != "" && f.interval%(24*time.Hour) != 0 {
		return cli.Usagef("--at needs an interval of whole days, such as --every 1d or 7d")
	}
	return err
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
	all, err := v.listings(ctx, false)
	if len(all) == 0 && err != nil {
		return err
	}
	rows := []map[string]any{}
	for _, l := range all {
		for _, rule := range l.Schedules {
			rule.Path = output.Shown(volumepath.Name(l.at))
			rows = append(rows, output.Object(rule.ProtoReflect()))
		}
	}
	switch {
	case v.asJSON:
		return errors.Join(err, output.WriteJSON(v.out, rows))
	case len(rows) == 0 && v.everywhere:
		fmt.Fprintf(v.out, "no volume at or below %s has a schedule\n", volumepath.Name(v.at))
	case len(rows) == 0:
		fmt.Fprintf(v.out, "%s has no schedule\n", volumepath.Name(v.at))
	}
	return errors.Join(err, v.printRules(all, ""))
}

// printRules prints a table that follows some text, or nothing if there are no rules.
func (v *invocation) printRules(all []listing, before string) error {
	table, heading := output.Table(v.out), before+v.volumeCell("VOLUME")+"EVERY\tKEEP\tSTATE\n"
	for _, l := range all {
		for _, rule := range l.Schedules {
			every, state := proto.FormatDuration(intervalOf(rule)), "active"
			if rule.At != "" {
				every += output.Printable(" at " + rule.At + " " + rule.Zone)
			}
			if rule.Fault != "" {
				state = "FAILING: " + output.Printable(rule.Fault)
			}
			fmt.Fprintf(table, "%s%s%s\t%d\t%s\n", heading, v.volumeCell(volumepath.Name(l.at)), every, rule.Keep, state)
			heading = ""
		}
	}
	return table.Flush()
}

func changeRule(ctx context.Context, v *invocation) error {
	f := &v.rule
	before, err := v.client.Snapshots(ctx, v.at.Path, false)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(before.Schedules, func(rule *pb.SnapshotSchedule) bool { return intervalOf(rule) == f.interval })
	switch {
	case f.remove && i < 0:
		return fmt.Errorf("%s has no schedule with the interval %s", volumepath.Name(v.at), proto.FormatDuration(f.interval))
	case !f.remove && (i >= 0 && f.keep < before.Schedules[i].Keep || len(f.surplus(before)) > 0):
		if err := confirmKeep(ctx, v); err != nil {
			return err
		}
	}
	var reply *pb.SetScheduleReply
	if f.at == "" {
		reply, err = v.client.ScheduleSnapshots(ctx, v.at.Path, f.interval, f.keep)
	} else {
		reply, err = v.client.ScheduleSnapshotsAt(ctx, v.at.Path, f.interval, f.keep, f.clock, f.zone)
	}
	volumepath.Announce(v.at, reply.GetMade())
	if err == nil && f.remove && !v.asJSON {
		volumepath.SuggestDissolving(ctx, v.client, v.at)
	}
	return err
}

// surplus returns the snapshots that the new rule would delete. They may be those of a removed
// rule.
func (f *ruleFlags) surplus(list *pb.ListSnapshotsReply) (own []*pb.SnapshotEntry) {
	for _, s := range list.Snapshots {
		if s.Schedule == proto.FormatDuration(f.interval) {
			own = append(own, s)
		}
	}
	return own[:max(0, len(own)-int(f.keep))]
}

// confirmKeep precedes a rule that keeps fewer snapshots.
func confirmKeep(ctx context.Context, v *invocation) error {
	if err := remote.RefuseSymlink(ctx, v.client, v.at); err != nil {
		return err
	}
	list, err := v.client.Snapshots(ctx, v.at.Path, true)
	if err != nil {
		return err
	}
	surplus, bytes := v.rule.surplus(list), uint64(0)
	if len(surplus) == 0 {
		return nil
	}
	for _, s := range surplus {
		bytes += s.ExclusiveBytes
	}
	return confirm.Destruction(ctx, v.yes, v.at.Master, fmt.Sprintf("--keep %d deletes %s of %s for good, up to the one of %s, with at least %s that nothing else has",
		v.rule.keep, output.Counted(uint64(len(surplus)), "snapshot"), volumepath.Name(v.at),
		time.Unix(0, surplus[len(surplus)-1].UnixNs).Format(time.DateTime), humanize.IBytes(bytes)))
}
