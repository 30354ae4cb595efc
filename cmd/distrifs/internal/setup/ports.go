//go:build linux

package setup

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/clusterdir"
	"github.com/distrifs/distrifs/internal/auth"
)

// checkServer decides whether the host gets a master, and checks its disks, its name and its ports.
func (p *plan) checkServer(ctx context.Context) error {
	for _, dir := range slices.Concat(p.disks, p.chunkd.settings["dir"]) {
		if err := awaitDisk(ctx, dir, diskLimit); err != nil {
			return err
		}
	}
	if err := p.resolveDisks(); err != nil {
		return err
	}
	listed := slices.Contains(p.masters, p.master.address)
	// A new server may replace one whose master is down. That one leaves the group when it is retired.
	switch wanted := listed || len(p.masters) < groupSize || p.token.Role == auth.RoleAdmin && len(p.masters)-len(p.down) < groupSize; {
	case !wanted:
	case !listed && clusterdir.HasMetadata(p.masterDir()):
		p.notef("the cluster's masters are %s, not %s; only if this host's master was removed, move the contents of %s aside, and run setup again",
			strings.Join(p.masters, ", "), p.master.address, p.masterDir())
	case p.role() == auth.RoleAdmin:
		p.hasMaster = true
	case listed && !p.master.running && !clusterdir.HasMetadata(p.masterDir()):
		return fmt.Errorf("the cluster has a master at %s, so this host needs a token for the role admin; to do without that master, first run '%s'",
			p.master.address, retireCommand(p.master.address))
	case !p.master.running:
		p.notef("the cluster lacks a master, but this host gets none without a token for the role admin")
	}

	var listeners []*net.TCPListener
	var addresses []string
	for _, s := range []*server{p.master, p.chunkd} {
		if s.running || s == p.master && !p.hasMaster {
			continue
		}
		if err := s.checkName(ctx); err != nil {
			return err
		}
		for _, address := range []string{s.listen, s.http} {
			if address == "" {
				continue
			}
			l, err := net.Listen("tcp", address)
			if err != nil {
				return fmt.Errorf("%s could not start: %w; free the port, or set another in %s", s.unit, err, s.file)
			}
			defer l.Close()
			if address == s.listen {
				listeners, addresses = append(listeners, l.(*net.TCPListener)), append(addresses, s.address)
			}
		}
	}
	if p.join == "" || len(listeners) == 0 {
		return nil
	}
	reply, err := p.preflight(ctx, !p.has(p.role()), addresses...)
	if err != nil {
		return err
	} else if reply.ProbeError != "" {
		return fmt.Errorf("the leader cannot connect to this host: %s; open the port in the firewall, or pass a name that all hosts know with --advertise", reply.ProbeError)
	}
	for i, l := range listeners {
		_ = l.SetDeadline(time.Now().Add(auth.ProbeTimeout)) // it is open
		conn, err := l.Accept()
		if err != nil {
			return fmt.Errorf("the leader reaches another machine at %s; give each host its own name, or pass one with --advertise; to replace that machine, first run '%s' and switch it off",
				addresses[i], retireCommand(addresses[i]))
		}
		conn.Close()
	}
	return nil
}

// checkName refuses a name that cannot lead other hosts here. It trusts one in the settings, which
// may be that of a NAT gateway.
func (s *server) checkName(ctx context.Context) error {
	const remedy = "pass the name or IP address at which other hosts reach this one with --advertise"
	host, _, _ := net.SplitHostPort(s.address)
	if s.get("advertise") != "" {
		return nil
	}
	if strings.HasPrefix(strings.ToLower(host)+".", "localhost.") || net.ParseIP(host).IsLoopback() {
		return fmt.Errorf("every host takes %s for itself; %s", host, remedy)
	}
	ips, err := net.DefaultResolver.LookupIP(ctx, "ip", host)
	if err != nil {
		return fmt.Errorf("the name %s does not resolve: %w; add it to DNS or to /etc/hosts, or %s", host, err, remedy)
	}
	own, err := net.InterfaceAddrs()
	isOwn := func(ip net.IP) bool { // Debian maps a host's own name to loopback
		return ip.IsLoopback() || slices.ContainsFunc(own, func(a net.Addr) bool { return strings.HasPrefix(a.String(), ip.String()+"/") })
	}
	if err == nil && !slices.ContainsFunc(ips, isOwn) {
		return fmt.Errorf("%s is not an address of this host; %s", host, remedy)
	}
	return err
}
