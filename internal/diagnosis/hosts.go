package diagnosis

import (
	"slices"
	"strings"

	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto/pb"
)

// deadRemedy advises to retire a host only where that would spare every server that runs.
func (j *judge) deadRemedy(dead []*pb.NodeStatus) string {
	replace := ""
	if InService(j.StatusReply) < j.Replicas {
		replace = ", and add a host with 'distrifs setup'"
	}
	if dead = filter(dead, func(n *pb.NodeStatus) bool { return !n.Decommissioned }); len(dead) == 0 {
		return "Each one is retired, and disappears when repair has replaced its replicas. Keep its disks until then" + replace + "."
	}
	var hosts []string
	for _, n := range dead {
		replaced := slices.ContainsFunc(j.Nodes, func(o *pb.NodeStatus) bool { return o.Node > n.Node && o.Address == n.Address })
		if !replaced && (j.runsServer(hostOfNode(n)) || j.runsServer(hostOf(n.Address))) {
			return "Start each one again. If one is gone for good, run 'distrifs decommission NODE'" + replace + "."
		}
		hosts = append(hosts, hostOfNode(n))
	}
	return "Start each one again. " + retireAdvice(hosts) + replace + "."
}

func (j *judge) lostMasterRemedy(down []*pb.MasterStatus) string {
	var hosts []string
	for _, m := range down {
		if hosts = append(hosts, hostOf(m.Address)); j.runsServer(hostOf(m.Address)) {
			return "If one is gone for good, run 'distrifs masters remove ADDR'."
		}
	}
	return retireAdvice(hosts) + "."
}

func retireAdvice(hosts []string) string {
	if hosts = slices.Compact(hosts); len(hosts) > 1 {
		return "If a host is gone for good, run 'distrifs hosts retire HOST'"
	}
	return "If its host is gone for good, run 'distrifs hosts retire " + printable.Word(hosts[0]) + "'"
}

func (j *judge) runsServer(host string) bool {
	isHere := func(address string) bool { return strings.EqualFold(hostOf(address), host) }
	return slices.ContainsFunc(j.Masters, func(m *pb.MasterStatus) bool { return m.Reachable && isHere(m.Address) }) ||
		slices.ContainsFunc(j.Nodes, func(n *pb.NodeStatus) bool { return n.Alive && (isHere(n.Address) || isHere(n.Host)) })
}
