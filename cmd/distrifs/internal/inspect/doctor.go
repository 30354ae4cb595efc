package inspect

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/render"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/cmd/internal/version"
	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const dialLimit = 3 * time.Second

// DoctorCommand returns 'distrifs doctor'.
func DoctorCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "doctor",
		Short: "Check this machine and its connections to a cluster",
		Long: `Check that this machine can mount and use a cluster: its kernel, FUSE and limits, whether it
reaches every server, and whether clocks and versions agree. Run it on the machine that has a
problem. It changes nothing. The exit status is 0, 1 for warnings, or 2 if something will fail.`,
		Example: "distrifs doctor --master 10.0.0.1",
	}
	cli.MarkAsCheck(c)
	asJSON := output.JSONFlag(c)
	c.RunE = cli.Run(func(ctx context.Context, _ []string) error {
		var d findings
		d.checkMachine()
		err := control.WithLeader(ctx, *master, func(conn *leader.Conn) error { return d.checkCluster(ctx, conn) })
		d.checkNames(ctx)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		} else if cli.IsUsage(err) {
			return err
		} else if err != nil {
			d = append(d, unreadable(err).Problems...)
		}
		return printVerdict(os.Stdout, d.verdict(), *asJSON)
	})
	return c
}

// findings lists the results of the checks, including those that passed.
type findings []diagnosis.Problem

func (d *findings) pass(code, summary string) { d.fail(diagnosis.OK, code, summary, "") }

func (d *findings) fail(severity diagnosis.Severity, code, summary, remedy string) {
	*d = append(*d, diagnosis.Problem{Code: code, Severity: severity, Summary: summary, Remedy: remedy})
}

func (d findings) verdict() diagnosis.Verdict {
	v := diagnosis.Verdict{Headline: "This machine can use the cluster.", Problems: d}
	var failed uint64
	for _, p := range d {
		if v.Severity = max(v.Severity, p.Severity); p.Severity != diagnosis.OK {
			failed++
			v.Headline = output.Counted(failed, "check") + " failed."
		}
	}
	return v
}

func (d *findings) checkCluster(ctx context.Context, conn *leader.Conn) error {
	status, err := control.Status(ctx, conn)
	if proto.KindOf(err) == proto.NotPermitted {
		return d.checkMasters(ctx, conn)
	} else if err != nil {
		return err
	}
	d.checkReach(ctx, routeTo(ctx, conn), status)
	for _, p := range diagnosis.Of(status, time.Now()).Problems {
		if p.Severity != diagnosis.OK {
			d.fail(p.Severity, "health", p.Summary, p.Remedy)
		}
	}
	sent := time.Now()
	if activity, err := control.Activity(ctx, conn); err != nil {
		d.fail(diagnosis.Warning, "clocks", "The clocks could not be compared: "+cli.OneLine(err.Error()), "Compare them with date(1).")
	} else {
		d.checkClocks(status, activity, sent, time.Now())
	}
	d.checkVersions(status, version.Current().ID())
	return nil
}

// checkMasters checks what credentials other than an administrator's may see.
func (d *findings) checkMasters(ctx context.Context, conn *leader.Conn) error {
	group, err := control.Query(ctx, conn, dialLimit, func(ctx context.Context) (*pb.ListMastersReply, error) {
		return pb.NewMastersClient(conn).List(ctx, &pb.ListMastersRequest{})
	})
	if err != nil {
		return err
	}
	d.pass("credentials", "The cluster accepts these credentials. Checking chunkservers, clocks and versions needs an administrator's.")
	if len(group.Masters) > 1 {
		d.checkReach(ctx, routeTo(ctx, conn), &pb.StatusReply{Masters: group.Masters})
	}
	return nil
}

// checkReach connects to the address of each server that the leader takes to be running.
func (d *findings) checkReach(ctx context.Context, route dial.Route, s *pb.StatusReply) {
	var roles, addresses []string
	for _, m := range s.Masters {
		if m.Reachable && len(s.Masters) > 1 { // a single one has just answered
			roles, addresses = append(roles, "master"), append(addresses, m.Address)
		}
	}
	for _, n := range s.Nodes {
		if n.Alive {
			roles, addresses = append(roles, "chunkserver"), append(addresses, n.Address)
		}
	}
	errs := control.Probe(ctx, route.Addresses(addresses)...)
	if errors.Join(errs...) == nil && len(addresses) > 0 {
		d.pass("reachable", fmt.Sprintf("All %s that the leader sees accept connections from here.", output.Counted(uint64(len(addresses)), "server")))
	}
	for i, err := range errs {
		if err != nil {
			d.fail(diagnosis.Critical, "reachable", fmt.Sprintf("The %s at %s runs, but cannot be reached from here: %v", roles[i], addresses[i], err),
				"Open its port in the firewall, or give it an address that clients can reach with --listen and --advertise.")
		}
	}
}

// routeTo returns the route by which the leader translates loopback addresses for this machine.
func routeTo(ctx context.Context, conn *leader.Conn) dial.Route {
	ctx, cancel := context.WithTimeout(ctx, dialLimit)
	defer cancel()
	var p peer.Peer // stays empty without an answer, which the other checks report
	_, _ = pb.NewMastersClient(conn).List(ctx, &pb.ListMastersRequest{}, grpc.Peer(&p))
	return dial.RouteOf(p.LocalAddr, p.Addr)
}

// checkClocks compares all clocks with the leader's, which was read between sent and received.
func (d *findings) checkClocks(s *pb.StatusReply, a *pb.ActivityReply, sent, received time.Time) {
	before := len(*d)
	check := func(who string, aheadMs int64) {
		if ahead := time.Duration(aheadMs) * time.Millisecond; ahead.Abs() > control.NotableSkew {
			d.fail(diagnosis.Warning, "clocks", fmt.Sprintf("The clock of %s is %s.", who, control.DescribeSkew(ahead)),
				"Run NTP on every host. Skew confuses tools that compare file times, and the validity of certificates.")
		}
	}
	check("this machine", control.ClockAhead(time.UnixMilli(a.UnixMs), sent, received).Milliseconds())
	for _, m := range s.Masters {
		check("master "+m.Address, m.ClockAheadMs)
	}
	for _, c := range a.Clocks {
		if i := slices.IndexFunc(s.Nodes, func(n *pb.NodeStatus) bool { return n.Node == c.Node && n.Alive }); i >= 0 {
			check("chunkserver "+s.Nodes[i].Address, c.AheadMs)
		}
	}
	if len(*d) == before {
		d.pass("clocks", fmt.Sprintf("The clocks agree to within %v.", control.NotableSkew))
	}
}

func (d *findings) checkVersions(s *pb.StatusReply, own string) {
	versions := map[string]string{own: "this program"}
	note := func(id, who string) {
		if id != "" && versions[id] == "" {
			versions[id] = who
		}
	}
	note(s.Version, "the leader")
	for _, m := range s.Masters {
		note(m.Version, "master "+m.Address)
	}
	for _, n := range s.Nodes {
		if n.Alive {
			note(n.Version, "chunkserver "+n.Address)
		}
	}
	var examples []string
	for _, id := range slices.Sorted(maps.Keys(versions)) {
		examples = append(examples, id+" ("+versions[id]+")")
	}
	switch level, outdated := proto.FeatureLevel(s.FeatureLevel), proto.CheckClusterLevel("", "", s.FeatureLevel); {
	case outdated != nil:
		d.fail(diagnosis.Critical, "versions", "This program is too new: "+proto.ToFailure(outdated).Detail+".", "See docs/UPGRADING.md.")
	case !proto.SupportedLevels().Contains(level):
		d.fail(diagnosis.Critical, "versions", fmt.Sprintf("This program does not support the cluster's feature level %d.", level), "Upgrade this machine.")
	case len(versions) > 1:
		d.fail(diagnosis.Warning, "versions", "Versions differ: "+strings.Join(examples, ", ")+".", "That works during an upgrade; finish it.")
	default:
		d.pass("versions", fmt.Sprintf("All servers run version %s, at feature level %s.", own, render.FeatureLevel(s)))
	}
}
