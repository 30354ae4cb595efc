package policy

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/render"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Command returns 'distrifs policy'.
func Command(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "policy",
		Short: "Set or show how the files of a directory are stored",
		Long: `Set or show a storage policy: the number of replicas, the chunkservers that may hold them,
and erasure coding. New files inherit the policy of their directory. That of :/ is the
cluster's default.`,
	}
	flags := newPolicyFlags(c.Flags())
	asJSON := output.JSONFlag(c)
	set := func(ctx context.Context, paths []string) (err error) {
		r := &policyRun{out: output.Stdout(ctx), asJSON: *asJSON, recursive: flags.recursive}
		if r.policy, err = flags.policy(); err != nil {
			return err
		}
		err = runPolicyPasses(ctx, paths, *master, remote.Follow|remote.Modify, resolveForPolicy, r.set)
		return output.FinishJSON(r.out, r.asJSON, r.rows, err)
	}
	get := func(ctx context.Context, paths []string) error {
		if given := flags.given(setFlags...); given != "" && given != "recursive" { // releases accept all with -r
			return cli.Usagef("--%s applies only to 'policy set'", given)
		}
		r := &policyRun{out: output.Stdout(ctx), asJSON: *asJSON}
		err := runPolicyPasses(ctx, paths, *master, remote.Follow, r.get)
		return output.FinishJSON(r.out, r.asJSON, r.rows, err)
	}
	ofSet := strings.Join(setFlags, " ") + " recurse"
	cli.AddActions(c, cli.Action{
		Use: "set PATH...", Flags: ofSet + " json", Run: cli.Run(set),
		Short: "Set a storage policy",
		Long: `Replace the whole policy, so an omitted flag takes its default. Existing files keep
their policy unless you name them or give -r. Their data is converted in the background, at
the rate of repair. A policy that the cluster cannot place is refused. The flags of a policy,
-r and --default come only from the command line, not from the environment or a --config file.

With --erasure K+M, data is written as replicas. An idle chunk of 1 MiB or more then becomes
K+M shards on as many hosts, of which any M may be lost. The files stay writable.

With --cold-label, new data goes to the chunkservers with --label, and idle chunks move to
those with --cold-label. A chunk that is written again moves back. While the fast
chunkservers are full or down, new data goes to the cold ones.`,
		Example: `distrifs policy set :/scratch --replicas 2 --min-replicas 1 --label ssd
distrifs policy set -r :/archive --erasure 4+2 --after 7d
distrifs policy set -r :/projects --label ssd --cold-label hdd --after 7d
distrifs policy set -r :/ --replicas 3 --spread rack
distrifs policy set -r :/scratch --default`,
	}, cli.Action{
		Use: "get PATH...", Flags: "json", Ignores: ofSet, ReadOnly: true, Run: cli.Run(get),
		Short:   "Show a storage policy",
		Long:    "Show the policy, and how much of the data at or below PATH meets it.",
		Example: "distrifs policy get :/archive",
	})
	return c
}

// policyPass is one step of the command, which is taken for every path.
type policyPass func(context.Context, *client.Client, remote.Location) error

// runPolicyPasses begins a pass only if the previous one has succeeded for all paths.
func runPolicyPasses(ctx context.Context, paths []string, master string, use remote.Use, passes ...policyPass) error {
	locations, err := remote.ParseAll(paths, master, use)
	if err != nil {
		return err
	}
	return remote.WithConnections("policy", func(conns *remote.Connections) error {
		for _, pass := range passes {
			err := conns.Each(ctx, locations, func(c *client.Client, at remote.Location) error { return pass(ctx, c, at) })
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// resolveForPolicy checks that a path leads to something that has a policy.
func resolveForPolicy(ctx context.Context, c *client.Client, at remote.Location) error {
	if _, err := c.Stat(ctx, at.Path); err != nil {
		return err
	}
	_, err := c.Policy(ctx, at.Path)
	return err
}

// policyRun is one run of 'policy set' or 'policy get'.
type policyRun struct {
	out               io.Writer
	asJSON, recursive bool
	policy            *proto.Policy    // to set; nil: the default
	rows              []map[string]any // for JSON
	printed           bool
}

func (r *policyRun) addRow(at remote.Location, row map[string]any, job *pb.PolicyJob) {
	row["path"] = remote.DisplayPath(at.Path)
	if job == nil {
		row["job"] = nil
	}
	r.rows = append(r.rows, row)
}

func (r *policyRun) set(ctx context.Context, c *client.Client, at remote.Location) error {
	attr, err := c.Stat(ctx, at.Path)
	if err != nil {
		return err
	}
	reply, err := c.SetPolicy(ctx, at.Path, r.policy, r.recursive)
	if err != nil {
		return err
	}
	name, note := output.Printable(remote.DisplayPath(at.Path)), "applies to new files; add -r to convert existing ones"
	if r.recursive || !attr.IsDir() {
		note = fmt.Sprintf("existing data is converted in the background; see 'distrifs policy get %s'", printable.Word(at.Text))
	}
	if r.asJSON {
		r.addRow(at, output.Object(reply.ProtoReflect()), reply.Job)
	} else if _, err := fmt.Fprintf(r.out, "%s: %v\n%s\n", name, proto.PolicyOf(reply.Policy), note); err != nil {
		return err
	}
	if text := redundancyWarning(proto.PolicyOf(reply.Policy)); text != "" {
		fmt.Fprintf(os.Stderr, "warning: %s: %s\n", name, text)
	}
	if reply.Denied > 0 {
		return fmt.Errorf("%s: permission denied for %s of the files and directories below it, which keep their policy", name, output.Count(reply.Denied))
	}
	return nil
}

// redundancyWarning is empty unless one failure can destroy data that meets the policy.
func redundancyWarning(p proto.Policy) string {
	if p.Survives() > 0 {
		return ""
	}
	return "with one replica, data is lost when a disk fails, and unavailable while its chunkserver is down"
}

func (r *policyRun) get(ctx context.Context, c *client.Client, at remote.Location) error {
	reply, err := c.PolicyUsage(ctx, at.Path)
	if err != nil {
		return err
	}
	if r.asJSON {
		row := output.Object(reply.ProtoReflect())
		row["met"] = isMet(reply)
		r.addRow(at, row, reply.Job)
		return nil
	}
	if r.printed {
		fmt.Fprintln(r.out)
	}
	r.printed = true
	return printPolicy(r.out, remote.DisplayPath(at.Path), reply)
}

// isMet reports whether all data is known to meet the policy.
func isMet(reply *pb.GetPolicyReply) bool {
	u := reply.Usage
	return reply.Job == nil && !u.GetPartial() && u.GetDenied() == 0 && u.GetMeeting().GetChunks() == u.GetTotal().GetChunks()
}

func amountText(a *pb.PolicyAmount) string {
	return humanize.IBytes(a.GetBytes()) + " in " + output.Chunks(a.GetChunks())
}

func printPolicy(w io.Writer, name string, reply *pb.GetPolicyReply) error {
	table := output.Table(w)
	row := func(title string, text ...string) { fmt.Fprintf(table, "%s\t%s\n", title, strings.Join(text, "")) }
	u := reply.Usage
	row("path", output.Printable(name))
	row("policy", render.Policy(reply))
	if reply.Unplaceable != "" && len(reply.Tiers) == 0 {
		row("CANNOT BE PLACED", output.Printable(reply.Unplaceable), "  <---")
	}
	if reply.Job != nil {
		row("in progress", diagnosis.JobText(reply.Job))
	}
	row("data", amountText(u.GetTotal()), " of ", output.Counted(u.GetFiles(), "file"))
	row("  meets the policy", render.ShareMet(u), ", ", amountText(u.GetMeeting()))
	for _, part := range []struct {
		title  string
		amount *pb.PolicyAmount
		note   string
	}{
		{"  to convert", u.GetConverting(), ""},
		{"  misplaced", u.GetMisplaced(), ", on too few hosts or racks  <---"},
		{"  degraded", u.GetDegraded(), "; see 'distrifs fsck'  <---"},
		{"  lost", u.GetLost(), ", which cannot be read; see 'distrifs fsck'  <---"},
		{"  other policy", u.GetOtherPolicy(), "; 'distrifs policy set -r' converts them"},
		{"erasure-coded", u.GetCoded(), ""},
		{"on the cold tier", u.GetCold(), ""},
	} {
		if part.amount.GetChunks() > 0 {
			row(part.title, amountText(part.amount), part.note)
		}
	}
	if data := u.GetTotal().GetBytes(); data > 0 {
		row("stored", fmt.Sprintf("%s, %.2f times the data", humanize.IBytes(u.StoredBytes), float64(u.StoredBytes)/float64(data)))
	}
	row("available", humanize.IBytes(reply.FreeBytes), " under this policy")
	for i, tier := range reply.Tiers {
		note := diagnosis.TierNote(reply.Tiers, i)
		if note != "" {
			note = "; " + output.Printable(note) + "  <---"
		}
		row("  on "+output.Printable(tier.Label), humanize.IBytes(tier.Usable.GetFreeBytes()), note)
	}
	if u.GetDenied() > 0 {
		row("not counted", output.Counted(u.Denied, "directory"), " that you may not list")
	}
	if u.GetPartial() {
		row("not counted", "the rest of the tree, which is too large for one request; ask for its subdirectories")
	}
	return table.Flush()
}
