package hosts

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// state is one word, for scripts too. Capitals mark what needs an operator.
func (h *host) state() string {
	nodes := h.chunkservers()
	all := func(test func(*pb.NodeStatus) bool) bool {
		return len(nodes) > 0 && len(filter(nodes, test)) == len(nodes)
	}
	switch {
	case h.inMaintenance():
		return "maintenance"
	case all(diagnosis.Emptied) && len(h.masters) == 0:
		return "retired"
	case all((*pb.NodeStatus).GetDecommissioned):
		return "retiring"
	case h.servers() > 0 && h.running() == 0 && !h.catchingUp():
		return "DOWN"
	case slices.ContainsFunc(nodes, isFaulty) || slices.ContainsFunc(h.masters, func(m *pb.MasterStatus) bool { return !m.Reachable || m.Fault != "" }):
		return "DEGRADED"
	case h.catchingUp():
		return "catching-up"
	}
	return "ok"
}

func isFaulty(n *pb.NodeStatus) bool {
	return diagnosis.Dead(n) && !n.Decommissioned || diagnosis.Unreachable(n) || slices.ContainsFunc(n.Disks, hasFailed)
}

func hasFailed(d *pb.DiskStatus) bool {
	return d.Fault != "" && d.Fault != proto.DiskFull && d.Fault != proto.DiskDecommissioned
}

// versions are those of the servers. Mounts state none.
func (h *host) versions() []string {
	versions := []string{}
	for _, m := range h.masters {
		versions = append(versions, m.Version)
	}
	for _, n := range h.chunkservers() {
		versions = append(versions, n.Version)
	}
	slices.Sort(versions)
	return filter(slices.Compact(versions), func(v string) bool { return v != "" })
}

func (v *view) listed() []*host {
	return filter(v.hosts, func(h *host) bool { return h.servers()+len(h.mounts) > 0 })
}

func writeTable(w io.Writer, v *view) error {
	table := output.Table(w)
	fmt.Fprint(table, "host\tmaster\tchunkserver\tdisks\tmounts\tversion\tstate\n")
	for _, h := range v.listed() {
		var masters, nodes []string
		for _, m := range h.masters {
			masters = append(masters, marked(m.Role, m.Reachable))
		}
		for _, n := range h.chunkservers() {
			nodes = append(nodes, marked(strconv.Itoa(int(n.Node)), n.Alive || n.Awaited))
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%d\t%s\t%s\n", output.Printable(h.name), cell(masters), cell(nodes), h.disksText(), len(h.mounts), cell(h.versions()), h.state())
	}
	return table.Flush()
}

func marked(text string, up bool) string {
	if !up {
		return text + " (down)"
	}
	return text
}

func cell(items []string) string { return output.Printable(cmp.Or(strings.Join(items, ", "), "-")) }

func (h *host) disksText() string {
	var disks []*pb.DiskStatus
	for _, n := range filter(h.nodes, (*pb.NodeStatus).GetAlive) {
		disks = append(disks, n.Disks...)
	}
	if len(disks) == 0 {
		return "-"
	}
	var total, free uint64
	seen := map[string]bool{}
	for _, d := range disks {
		if !hasFailed(d) && !seen[d.Filesystem] { // directories may share one
			total, free, seen[d.Filesystem] = total+d.TotalBytes, free+min(d.FreeBytes, d.TotalBytes), d.Filesystem != ""
		}
	}
	text := fmt.Sprintf("%d, %s of %s", len(disks), output.Percent(total-free, total), humanize.IBytes(total))
	if failed := len(filter(disks, hasFailed)); failed > 0 {
		text += fmt.Sprintf(", %d FAILED", failed)
	}
	return text
}

func writeJSON(w io.Writer, v *view) error {
	rows := []map[string]any{}
	for _, h := range v.listed() {
		parts := output.Object((&pb.StatusReply{Masters: h.masters, Nodes: h.chunkservers(), Sessions: h.mounts}).ProtoReflect())
		rows = append(rows, map[string]any{
			"host": h.name, "state": strings.ToLower(h.state()), "versions": h.versions(),
			"masters": parts["masters"], "chunkservers": parts["nodes"], "mounts": parts["sessions"],
		})
	}
	return output.WriteJSON(w, map[string]any{"hosts": rows})
}
