package webpage

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// maxServers is how many chunkservers are shown with their disks. The filter finds the others.
const maxServers = 12

type storageView struct {
	Racks []rackView `json:"racks"` // all hosts, in order; a single nameless rack if none is stated
	Hosts []hostView `json:"hosts"` // those that match the filter, the worst first
	Note  string     `json:"note"`
}

type rackView struct {
	Name  string     `json:"name"`
	Hosts []hostView `json:"hosts"`
}

type hostView struct {
	Name     string             `json:"name"`
	Rack     string             `json:"rack,omitempty"`
	Severity diagnosis.Severity `json:"severity"`
	Used     int                `json:"used"` // percent
	Servers  []serverView       `json:"servers,omitempty"`
}

type serverView struct {
	Name     string             `json:"name"`
	State    string             `json:"state"`
	Severity diagnosis.Severity `json:"severity"`
	Note     string             `json:"note"`
	Disks    []diskView         `json:"disks"`
}

type diskView struct {
	Path     string             `json:"path"`
	Severity diagnosis.Severity `json:"severity"`
	Used     int                `json:"used"` // percent
	Note     string             `json:"note"`
}

type host struct {
	hostView
	nodes []*pb.NodeStatus
}

func storage(nodes []*pb.NodeStatus, filter string) storageView {
	v := storageView{Racks: []rackView{}, Hosts: []hostView{}}
	hosts := hostsOf(nodes)
	for _, h := range hosts {
		if len(v.Racks) == 0 || v.Racks[len(v.Racks)-1].Name != h.Rack {
			v.Racks = append(v.Racks, rackView{Name: h.Rack})
		}
		rack := &v.Racks[len(v.Racks)-1]
		rack.Hosts = append(rack.Hosts, hostView{Name: h.Name, Severity: h.Severity, Used: h.Used})
	}
	slices.SortStableFunc(hosts, func(a, b *host) int { return cmp.Compare(b.Severity, a.Severity) })
	filter = strings.TrimSpace(filter)
	matches := func(h *host, n *pb.NodeStatus) bool {
		text := strings.Join(append([]string{n.Address, h.Name, h.Rack, stateOf(n)}, n.Labels...), "\n")
		return strings.Contains(strings.ToLower(text), strings.ToLower(filter)) || fmt.Sprint(n.Node) == filter
	}
	if slices.ContainsFunc(hosts, func(h *host) bool { return h.Name == filter }) { // 10.0.0.1, not 10.0.0.12
		matches = func(h *host, _ *pb.NodeStatus) bool { return h.Name == filter }
	}
	matching := 0
	for _, h := range hosts {
		for _, n := range h.nodes {
			if !matches(h, n) {
				continue
			}
			if matching++; matching <= maxServers {
				h.Servers = append(h.Servers, server(n))
			}
		}
		if len(h.Servers) > 0 {
			v.Hosts = append(v.Hosts, h.hostView)
		}
	}
	switch {
	case len(hosts) == 0:
		v.Note = "No chunkserver has registered."
	case matching == 0:
		v.Note = "No chunkserver matches the filter."
	case matching > maxServers:
		v.Note = fmt.Sprintf("Showing %d of %s chunkservers, those with problems first. Pick a host or use the filter.", maxServers, count(matching))
	}
	return v
}

// hostsOf groups chunkservers, and orders the hosts by rack and name. Those that were
// decommissioned and stopped are left out.
func hostsOf(nodes []*pb.NodeStatus) (hosts []*host) {
	byName := map[[2]string]*host{}
	for _, n := range nodes {
		if !n.Alive && diagnosis.Emptied(n) {
			continue
		}
		name := n.Host
		key := [2]string{n.Rack, name}
		if byName[key] == nil {
			byName[key] = &host{hostView: hostView{Name: name, Rack: n.Rack}}
			hosts = append(hosts, byName[key])
		}
		byName[key].nodes = append(byName[key].nodes, n)
	}
	for _, h := range hosts {
		var total, free uint64
		for _, n := range h.nodes {
			total, free = total+n.TotalBytes, free+n.FreeBytes
		}
		slices.SortStableFunc(h.nodes, func(a, b *pb.NodeStatus) int { return cmp.Compare(severityOf(b), severityOf(a)) })
		h.Severity, h.Used = severityOf(h.nodes[0]), usedPercent(total, free)
	}
	slices.SortFunc(hosts, func(a, b *host) int { return cmp.Or(compareNames(a.Rack, b.Rack), compareNames(a.Name, b.Name)) })
	return hosts
}

// compareNames puts 10.0.0.9 before 10.0.0.10, and node9 before node10.
func compareNames(a, b string) int {
	x, _ := netip.ParseAddr(a) // names are all equal to the zero address
	y, _ := netip.ParseAddr(b)
	const digits = "0123456789"
	return cmp.Or(x.Compare(y), cmp.Compare(strings.TrimRight(a, digits), strings.TrimRight(b, digits)), cmp.Compare(len(a), len(b)), cmp.Compare(a, b))
}

func usedPercent(total, free uint64) int {
	return int(100 * float64(total-min(free, total)) / float64(max(total, 1)))
}

func severityOf(n *pb.NodeStatus) diagnosis.Severity {
	switch {
	case diagnosis.Dead(n), diagnosis.Unreachable(n):
		return diagnosis.Critical
	case !n.Alive || slices.ContainsFunc(n.Disks, func(d *pb.DiskStatus) bool { return d.Fault != "" || d.Sick }):
		return diagnosis.Warning
	}
	return diagnosis.OK
}

func stateOf(n *pb.NodeStatus) string {
	switch {
	case n.Maintenance != 0 && !n.Alive:
		return "down for maintenance"
	case diagnosis.Awaited(n):
		return "awaited"
	case !n.Alive:
		return "down"
	case n.Unreachable:
		return "unreachable"
	case n.Maintenance != 0:
		return "in maintenance"
	case diagnosis.Emptied(n):
		return "safe to remove"
	case n.Decommissioned:
		return "decommissioning"
	case severityOf(n) != diagnosis.OK:
		return "disk problem"
	case n.Reporting:
		return "reporting"
	}
	return "up"
}

func server(n *pb.NodeStatus) serverView {
	v := serverView{
		Name: fmt.Sprintf("#%d %s", n.Node, n.Address), State: stateOf(n), Severity: severityOf(n),
		Note: "chunks: " + count(n.Chunks), Disks: []diskView{},
	}
	if len(n.Labels) > 0 {
		v.Note += ", labels: " + strings.Join(n.Labels, " ")
	}
	if n.ToMove > 0 {
		v.Note += ", to move: " + count(n.ToMove)
	}
	if !n.Alive {
		v.Note += fmt.Sprintf(", silent for %s s", count(n.LastHeardMs/1000))
		return v
	}
	for _, d := range n.Disks {
		disk := diskView{Path: d.Path, Used: usedPercent(d.TotalBytes, d.FreeBytes), Note: humanize.IBytes(d.FreeBytes) + " free"}
		switch {
		case d.Fault == proto.DiskFull:
			disk.Severity, disk.Note = diagnosis.Warning, "full"
		case d.Fault == proto.DiskDecommissioned:
			disk.Severity, disk.Note = diagnosis.Warning, diagnosis.DrainProgress(d)
		case d.Fault != "":
			disk.Severity, disk.Note = diagnosis.Critical, d.Fault
		case d.Sick:
			disk.Severity, disk.Note = diagnosis.Warning, "slow"
		}
		v.Disks = append(v.Disks, disk)
	}
	return v
}
