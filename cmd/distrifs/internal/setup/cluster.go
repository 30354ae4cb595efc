//go:build linux

package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/clusterdir"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	groupSize = 3 // masters
	maxSkew   = time.Minute

	chunkdMastersFile = "/var/cache/distrifs-chunkd/masters.json"
)

// findCluster decides which cluster the host is to be part of, and checks the way there.
func (p *plan) findCluster(ctx context.Context) error {
	if clusterdir.HasMetadata(p.masterDir()) && !p.has(auth.RoleMaster) && len(p.disks) > 0 {
		return fmt.Errorf("%s holds a cluster but no credentials, and setup leaves it alone; an open cluster is converted with 'distrifs secure'", p.masterDir())
	}
	var err error
	known := cmp.Or(p.join, p.chunkd.get("master"), p.master.get("join"))
	switch {
	case p.join == "" && len(p.credentials) == 0:
		return p.checkFirstServer(known)
	case p.join == "" && len(p.disks) > 0 && p.ownMasterIsStopped():
		if known != "" && p.has(p.role()) { // only the others know if it was removed
			err = p.contact(ctx, known)
		}
		if p.cluster == "" && !auth.IsRevoked(err) { // no leader has answered
			p.cluster, p.masters, err = p.credentials[auth.RoleMaster].Peer.Cluster.String(), []string{p.master.address}, nil
		}
	case p.join == "" && p.master.running:
		err = p.contact(ctx, p.master.address)
	case known != "" && (p.join != "" || p.has(p.role())):
		err = p.contact(ctx, known)
	case p.role() == auth.RoleClient && len(p.disks) == 0 && p.fstab.masters() != "":
		err = p.contact(ctx, p.fstab.masters())
	default:
		own := p.credentials[roles[slices.IndexFunc(roles, p.has)]]
		return fmt.Errorf("this host has joined the cluster %v, as %s shows; pass --join SERVER to go on with it", own.Peer.Cluster, own.Path)
	}
	if auth.IsRevoked(err) {
		return errors.New("this host's identity is revoked, as after its retirement; start over with 'distrifs setup --undo'")
	}
	rejected := proto.KindOf(err) == proto.WrongCluster && p.has(p.role())
	for _, role := range roles {
		if c := p.credentials[role]; c != nil && (rejected || err == nil && c.Peer.Cluster.String() != p.cluster) {
			return fmt.Errorf(`this host belongs to another cluster, as %s shows; check the server's name, or start over with 'distrifs setup --undo'`, c.Path)
		}
	}
	if p.has(p.token.Role) {
		p.notef("this host has the role %s already, so it does not need the token", p.token.Role)
	}
	return err
}

// ownMasterIsStopped reports whether this host has a master that can start by itself. The cluster
// may not answer until it has.
func (p *plan) ownMasterIsStopped() bool {
	own := p.credentials[auth.RoleMaster]
	return own != nil && !p.master.running && (own.Founding != nil || clusterdir.HasMetadata(p.masterDir()))
}

// checkFirstServer takes the masters that the settings name, if any.
func (p *plan) checkFirstServer(known string) error {
	if len(p.disks) == 0 {
		return cli.Usagef("--mount needs --join SERVER; the first server needs --disk")
	}
	list, _ := cli.ParseMasters(known)
	if p.master.get("join") != "" || known != "" && !slices.Contains(strings.Split(list, ","), p.master.address) {
		return fmt.Errorf("the settings in %s name the masters %s; pass --join SERVER to join their cluster", settingsDir, known)
	}
	if state, err := unix.Adjtimex(&unix.Timex{}); err == nil && state == unix.TIME_ERROR {
		p.notef("the clock says %s and is not synchronized; run NTP on every host", time.Now().Format(time.RFC3339))
	}
	p.masters = []string{p.master.address}
	return nil
}

// contact checks the token or the credentials, the clock, and that all running servers are reachable.
func (p *plan) contact(ctx context.Context, list string) error {
	list, err := cli.ParseMasters(list)
	if err != nil {
		return err
	}
	p.masters = p.withLearned(list)
	for _, address := range p.masters {
		if err = reach(ctx, address); err == nil {
			break
		}
	}
	if err != nil {
		return fmt.Errorf("%w; check the name, that its master runs, and that the port is open in the firewall", err)
	}
	sent := time.Now()
	reply, err := p.preflight(ctx, !p.has(p.role()))
	if err != nil {
		return err
	}
	p.cluster, p.masters = reply.Cluster, reply.Masters
	if err := p.checkClock(time.UnixMilli(reply.UnixMs), sent, time.Now()); err != nil {
		return err
	}
	p.down = slices.DeleteFunc(slices.Clone(p.masters), func(a string) bool { return a == p.master.address || slices.Contains(reply.Serving, a) })
	isOwn := func(address string) bool {
		return len(p.disks) > 0 && (address == p.master.address || address == p.chunkd.address)
	}
	if err := reach(ctx, slices.DeleteFunc(reply.Serving, isOwn)...); err != nil {
		return fmt.Errorf("%w; a server runs there, so make its name known here, and open its port in the firewall", err)
	}
	return nil
}

// checkClock takes the leader's time, which it has read between sent and received.
func (p *plan) checkClock(leader, sent, received time.Time) error {
	ahead := control.ClockAhead(leader, sent, received)
	text := fmt.Sprintf("this host's clock is %s; run NTP on every host", control.DescribeSkew(ahead))
	if ahead.Abs() > maxSkew {
		return errors.New(text)
	} else if ahead.Abs() > control.NotableSkew {
		p.notef("%s", text)
	}
	return nil
}

func reach(ctx context.Context, addresses ...string) error {
	for i, err := range control.Probe(ctx, addresses...) {
		if err != nil {
			return fmt.Errorf("cannot connect to %s: %w", addresses[i], err)
		}
	}
	return nil
}

// preflight asks the leader, with the token or else with the host's credentials.
func (p *plan) preflight(ctx context.Context, withToken bool, probes ...string) (reply *pb.PreflightReply, err error) {
	if withToken {
		// findCluster reports the credentials of another cluster, with advice that fits setup.
		reply, err = auth.Preflight(ctx, auth.JoinOptions{Token: p.token, Masters: p.masters, Dir: p.credentialsDir(p.role()), Replace: true}, probes)
		if proto.KindOf(err) == proto.Unauthenticated {
			err = fmt.Errorf("%s; for new lines, run 'distrifs setup --disk DIRECTORY' again on a master's host", proto.ToFailure(err).Detail)
		}
		return reply, err
	}
	err = control.WithLeader(p.loggedIn(ctx), strings.Join(p.masters, ","), func(conn *leader.Conn) error {
		reply, err = askPreflight(ctx, conn, probes)
		return err
	})
	return reply, err
}

func askPreflight(ctx context.Context, conn *leader.Conn, probes []string) (*pb.PreflightReply, error) {
	return control.Query(ctx, conn, control.QueryLimit, func(ctx context.Context) (*pb.PreflightReply, error) {
		return pb.NewSetupClient(conn).Preflight(ctx, &pb.PreflightRequest{Probes: probes})
	})
}

// withLearned splits a parsed list of masters, and adds those that this host's chunkserver and mounts
// have learned from it. All the listed ones may have been replaced.
func (p *plan) withLearned(list string) []string {
	all := append(strings.Split(list, ","), leader.Cached(chunkdMastersFile, list)...)
	for _, entry := range p.fstab {
		all = append(all, leader.Cached(cli.MountMastersFile(entry.dir), list)...)
	}
	return distinct(all)
}

// knownMasters returns the addresses that this host's servers or, on a client, its mounts would try.
func (p *plan) knownMasters() (all []string) {
	if p.has(auth.RoleMaster) {
		all = append(all, p.master.address)
	}
	for _, text := range []string{p.chunkd.get("master"), p.master.get("join")} {
		if list, _ := cli.ParseMasters(text); list != "" { // the server reports an invalid one
			all = append(all, p.withLearned(list)...)
		}
	}
	if list, _ := cli.ParseMasters(p.fstab.masters()); len(all) == 0 && list != "" {
		all = p.withLearned(list)
	}
	return distinct(all)
}

func distinct(addresses []string) (list []string) {
	for _, address := range addresses {
		if address != "" && !slices.Contains(list, address) && len(list) < leader.MaxAddresses {
			list = append(list, address)
		}
	}
	return list
}

// shortList joins the addresses of masters as a user would write them.
func shortList(addresses ...string) string {
	var short []string
	for _, address := range addresses {
		short = append(short, strings.TrimSuffix(address, fmt.Sprint(":", cli.MasterPort)))
	}
	return strings.Join(short, ",")
}
