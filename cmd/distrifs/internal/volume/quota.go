package volume

import (
	"context"
	"fmt"
	"os"
	"slices"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/volumepath"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/proto/pb"
)

// QuotaCommand returns 'distrifs quota'.
func QuotaCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "quota",
		Short: "Limit the space and the inodes of a directory, or of a user or group in it",
		Long: `A quota limits a volume, including those nested in it, or the files of one user or group in
it. The call that would exceed a limit fails with EDQUOT, also for root. Bytes count as in du,
before replication. A plain directory becomes a volume with its first quota.`,
	}
	f := newQuotaFlags(c.Flags())
	output.JSONFlag(c)
	cli.AddActions(c, cli.Action{
		Use: "set PATH", Flags: "bytes inodes total user group every-user json", Run: onPath(master, remote.Modify, f.set),
		Short: "Set or remove limits",
		Long: `Change the limits that are given; 0 or none removes one.
A limit below the present use is allowed: nothing can be added until enough is deleted.
Sizes are binary, so 10G and 10GB are both 10 GiB. Counts are decimal.

--total also counts extended attributes, snapshots and the trash. At that limit the volume's
trash gives way first; then writes and new snapshots are refused.`,
		Example: `distrifs quota set :/projects --bytes 1T --inodes 1M
distrifs quota set :/home --user alice --bytes 50G
distrifs quota set :/home --every-user --bytes 10G
distrifs quota set :/tenants/red --total 2T
distrifs quota set :/projects --inodes none`,
	}, cli.Action{
		Use: "get PATH", Flags: "user group every-user json", ReadOnly: true, Run: onPath(master, remote.Inspect, f.get),
		Short: "Show the quotas that apply in a directory",
		Long: `Show the quotas that apply in PATH, with their use. On a path in a mount it needs no
credentials, and then shows only your own quotas.`,
		Example: "distrifs quota get /mnt/distrifs/projects",
	}, cli.Action{
		Use: "list [PATH]", Flags: "user group every-user json", ReadOnly: true, Run: onPath(master, remote.Inspect, f.list),
		Short:   "List quotas",
		Long:    "Show the quotas at or below PATH, or all, and each user who has files under a default quota.",
		Example: "distrifs quota list :/home",
	})
	for _, action := range c.Commands() {
		action.PreRunE = func(*cobra.Command, []string) error { return f.parse(action.Name()) }
	}
	return c
}

func (f *quotaFlags) set(ctx context.Context, v *invocation) error {
	var rows []accountRow
	for _, q := range []client.Quota{f.totalQuota, f.quota} { // an old cluster refuses the first
		if q.Bytes == nil && q.Inodes == nil {
			continue
		}
		row, err := v.setQuota(ctx, q)
		if err != nil {
			return err
		}
		rows = slices.Insert(rows, 0, row)
	}
	if !v.asJSON && !slices.ContainsFunc(rows, accountRow.hasLimit) {
		volumepath.SuggestDissolving(ctx, v.client, v.at)
	}
	return v.printQuotas(rows)
}

func (v *invocation) setQuota(ctx context.Context, q client.Quota) (accountRow, error) {
	reply, err := v.client.SetQuota(ctx, v.at.Path, q)
	if err != nil {
		return accountRow{}, err
	}
	volumepath.Announce(v.at, reply.Made)
	row := selected(reply.Volume, q)
	if !reply.IsRoot { // only removing a limit leaves a directory plain
		return row, fmt.Errorf("%s has no quota of its own: it is a plain directory in the volume %s", volumepath.Name(v.at), output.Printable(row.Path))
	}
	if row.MaxBytes != 0 && row.Bytes > row.MaxBytes && row.Trash > 0 {
		fmt.Fprintf(os.Stderr, "warning: the trash of %s holds %s, whose oldest files give way to the next write\n", volumepath.Name(v.at), humanize.IBytes(row.Trash))
	}
	if row.MaxBytes != 0 && row.Bytes-row.Trash > row.MaxBytes {
		fmt.Fprintf(os.Stderr, "warning: %s already uses %s, above the limit of %s; no data can be added until some is deleted\n",
			row.subject(), humanize.IBytes(row.Bytes), humanize.IBytes(row.MaxBytes))
	}
	if row.MaxInodes != 0 && row.Inodes > row.MaxInodes {
		fmt.Fprintf(os.Stderr, "warning: %s already has %s, above the limit of %s; no file can be created until some are deleted\n",
			row.subject(), output.Counted(row.Inodes, "inode"), output.Count(row.MaxInodes))
	}
	return row, nil
}

// selected returns the account of a quota in a volume, which may be unused.
func selected(volume *pb.VolumeInfo, q client.Quota) accountRow {
	for _, a := range append(accountsOf(volume), volume.Total) {
		if a != nil && a.Scope == q.Scope && a.Id == q.ID {
			return accountRowOf(volume, a)
		}
	}
	return accountRowOf(volume, &pb.Account{Scope: q.Scope, Id: q.ID})
}

func (f *quotaFlags) own(volume *pb.VolumeInfo) accountRow { return selected(volume, f.quota) }

// users returns the user that the flags select, if any.
func (f *quotaFlags) users() []uint32 {
	if f.quota.Scope != pb.QuotaScope_QUOTA_USER {
		return nil
	}
	return []uint32{f.quota.ID}
}

// limited returns the quotas of some volumes, or only those of the user or group in the flags.
func (f *quotaFlags) limited(volumes []*pb.VolumeInfo) []accountRow {
	rows := []accountRow{}
	for _, volume := range volumes {
		if f.quota.Scope == pb.QuotaScope_QUOTA_VOLUME {
			rows = append(rows, accountRowsOf(volume)...)
		} else if own := f.own(volume); own.hasLimit() || f.quota.Scope != pb.QuotaScope_QUOTA_USER || volume.EveryUser == nil {
			rows = append(rows, own)
		} else { // a listing lacks the users who have no files
			rows = append(rows, accountRowOf(volume, volume.EveryUser))
		}
	}
	return slices.DeleteFunc(rows, func(row accountRow) bool { return !row.hasLimit() })
}

// get starts with the selected account of the path's volume, even if that has no limit.
func (f *quotaFlags) get(ctx context.Context, v *invocation) error {
	reply, first, err := f.quotasAt(ctx, v)
	if err != nil {
		return err
	}
	rows := f.limited(append([]*pb.VolumeInfo{reply.Volume}, reply.Enclosing...))
	if !first.hasLimit() {
		rows = slices.Insert(rows, 0, first)
	}
	return v.printQuotas(rows)
}

func (f *quotaFlags) list(ctx context.Context, v *invocation) error {
	volumes, err := v.volumesBelow(ctx, true)
	if err != nil {
		return err
	}
	return v.printQuotas(f.limited(volumes))
}

func (v *invocation) printQuotas(rows []accountRow) error {
	if v.asJSON {
		return output.WriteJSON(v.out, rows)
	}
	return printAccounts(v.out, rows)
}
