package diagnosis

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Exposures says why the data is not safe even while everything works, the gravest reason first.
// Such a layout may be intended, so none of them is a warning.
func Exposures(s *pb.StatusReply) []string {
	j := &judge{StatusReply: s}
	j.exposure()
	return j.exposures
}

func (j *judge) exposure() {
	expose := func(format string, args ...any) { j.exposures = append(j.exposures, fmt.Sprintf(format, args...)) }
	voters := filter(j.Masters, isVoter)
	var volatile []string
	if lost, _ := j.fatalDomains(memoryOf); len(lost) > 0 {
		volatile = append(volatile, "file data")
	}
	if len(voters) > 0 && len(filter(voters, func(m *pb.MasterStatus) bool { return m.Hardware.GetVolatile() })) == len(voters) {
		volatile = append(volatile, "metadata")
	}
	if len(volatile) > 0 {
		j.add(OK, "volatile_storage", "Directories in memory, such as on tmpfs, hold all copies of "+strings.Join(volatile, " and ")+".",
			"To keep data, put the servers' directories on disks.")
		expose("data is stored in memory, so it survives no reboot")
	}

	if j.Replicas == 1 && len(j.Policies.GetInUse()) <= 1 {
		expose("data has only one replica")
	} else if j.hasSingleCopies() {
		expose("some data has only one replica")
	}
	const spread = "To survive its loss, run chunkservers on three hosts; see docs/GETTING-STARTED.md."
	if devices, all := j.fatalDomains(devicesOf); len(devices) > 0 {
		j.add(OK, "shared_device", listed(devices, "device is a single point of failure", "devices are single points of failure", strings.TrimSpace), spread)
		expose("%s on one device, and would not survive a failure of that disk", extent(all))
	} else if hosts, all := j.fatalDomains(machineOf); len(hosts) > 0 {
		j.add(OK, "shared_host", listed(hosts, "machine is a single point of failure", "machines are single points of failure", strings.TrimSpace), spread)
		expose("%s on one machine, and would be lost with it", extent(all))
	}

	const addMasters = "Its loss takes the changes since the last backup with it. To avoid that, run masters on three hosts; see docs/MASTERS.md."
	if len(voters) == 1 {
		j.add(OK, "single_master", "Only one master has the metadata.", addMasters)
		expose("only one master has the metadata")
	} else if len(voters) > 1 && shareMachine(voters) {
		j.add(OK, "masters_share_host", "All masters run on one machine.", addMasters)
		expose("all masters run on one machine")
	}
	if j.Security.GetMode() == "open" {
		j.add(OK, "open_cluster", "The cluster is open: whoever reaches its ports can read and change every file.", "Run 'distrifs secure'.")
	}
	if mode := j.Security.GetMode(); mode == "open" || mode == "converting" {
		expose("anyone who reaches the cluster can read and change its data")
	}
}

func extent(all bool) string {
	if all {
		return "all replicas are"
	}
	return "some data is"
}

func isVoter(m *pb.MasterStatus) bool { return m.Role == "leader" || m.Role == "follower" }

func shareMachine(masters []*pb.MasterStatus) bool {
	hosts, machines := map[string]bool{}, map[string]bool{}
	for _, m := range masters {
		machines[cmp.Or(m.Hardware.GetMachine(), m.Address)], hosts[hostOf(m.Address)] = true, true
	}
	return len(hosts) == 1 || len(machines) == 1
}

func hostOf(address string) string {
	if host, _, err := net.SplitHostPort(address); err == nil {
		return host
	}
	return address
}

func hostOfNode(n *pb.NodeStatus) string { return strings.ToLower(cmp.Or(n.Host, hostOf(n.Address))) }

// A domain is something whose failure destroys what is stored in it.
type domain struct {
	machine string // empty: the name is unique in the cluster
	name    string
}

func memoryOf(_ *pb.NodeStatus, h *pb.Hardware) []domain {
	if h.GetVolatile() {
		return []domain{{name: "memory"}} // one power cut empties that of all machines
	}
	return nil
}

func devicesOf(_ *pb.NodeStatus, h *pb.Hardware) (devices []domain) {
	for _, name := range h.GetDevices() {
		devices = append(devices, domain{h.Machine, name})
	}
	return devices
}

// machineOf goes by the kernel as well as by the host's name, which each container has for itself.
func machineOf(n *pb.NodeStatus, h *pb.Hardware) []domain {
	if h.GetMachine() != "" {
		return []domain{{name: hostOfNode(n)}, {machine: h.Machine}}
	}
	return []domain{{name: hostOfNode(n)}}
}

// fatalDomains names the domains that can hold more copies of a chunk than its policy can lose. all
// reports whether one of them has every disk of the cluster.
func (j *judge) fatalDomains(domainsOf func(*pb.NodeStatus, *pb.Hardware) []domain) (names []string, all bool) {
	nodes := filter(j.Nodes, func(n *pb.NodeStatus) bool { return !Emptied(n) })
	members, disks, total := map[domain][]*pb.NodeStatus{}, map[domain]int{}, 0
	for _, n := range nodes {
		for _, hardware := range hardwareOf(n) {
			total++
			for _, d := range domainsOf(n, hardware) {
				if disks[d]++; len(members[d]) == 0 || members[d][len(members[d])-1] != n {
					members[d] = append(members[d], n)
				}
			}
		}
	}
	fatal := map[string]bool{}
	for _, t := range j.tiersInUse() {
		offering := filter(nodes, t.offeredBy)
		// Placement puts copies on different hosts, or on different chunkservers of the only host.
		places := func(nodes []*pb.NodeStatus) int { return len(hostsOf(nodes)) }
		if places(offering) == 1 {
			places = func(nodes []*pb.NodeStatus) int { return len(nodes) }
		}
		enough := max(1, min(t.survives+1, places(offering)))
		for d, in := range members {
			if in = filter(in, t.offeredBy); len(in) >= enough && places(in) >= enough {
				name := hostOfNode(in[0])
				if d.machine != "" && d.name != "" {
					name = d.name + " on " + name
				}
				fatal[name], all = true, all || disks[d] == total
			}
		}
	}
	return slices.Sorted(maps.Keys(fatal)), all
}

// hardwareOf lists that of each disk that may hold replicas. It has at least one entry.
func hardwareOf(n *pb.NodeStatus) (list []*pb.Hardware) {
	for _, d := range n.Disks {
		if !d.Decommissioned || d.Replicas > 0 {
			list = append(list, d.Hardware)
		}
	}
	if len(list) == 0 {
		return []*pb.Hardware{nil}
	}
	return list
}

func hostsOf(nodes []*pb.NodeStatus) map[string]bool {
	hosts := map[string]bool{}
	for _, n := range nodes {
		hosts[hostOfNode(n)] = true
	}
	return hosts
}

// A tier is the chunkservers with a label, as used by a policy that survives so many failures.
type tier struct {
	label    string
	survives int
}

func (t tier) offeredBy(n *pb.NodeStatus) bool { return proto.Site{Labels: n.Labels}.Offers(t.label) }

// tiersInUse leaves out policies with one replica, which are reported as such.
func (j *judge) tiersInUse() (tiers []tier) {
	policies := []proto.Policy{proto.PolicyOf(j.Policies.GetDefaultPolicy())}
	if j.Policies.GetDefaultPolicy() == nil {
		policies[0].Replicas = uint8(j.Replicas)
	}
	for _, use := range OtherPolicies(j.StatusReply) {
		if use.Chunks > 0 {
			policies = append(policies, proto.PolicyOf(use.Policy))
		}
	}
	for _, p := range policies {
		labels := []string{p.Label}
		if p.Tiered() {
			labels = append(labels, p.ColdLabel)
		}
		for _, label := range labels {
			if t := (tier{label, p.Survives()}); t.survives > 0 && !slices.Contains(tiers, t) {
				tiers = append(tiers, t)
			}
		}
	}
	return tiers
}
