package render

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func printNodes(w io.Writer, nodes []*pb.NodeStatus) error {
	table := output.Table(w)
	fmt.Fprint(table, "\nchunkserver\taddress\tstate\tlast seen\tspace\tused\tfree\tchunks\tversion\thost\track\tlabels\n")
	for _, n := range nodes {
		used := n.TotalBytes - min(n.FreeBytes, n.TotalBytes)
		fmt.Fprintf(table, "%d\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", n.Node, n.Address, nodeState(n), output.Ago(n.LastHeardMs),
			humanize.IBytes(n.TotalBytes), output.Percent(used, n.TotalBytes), humanize.IBytes(n.FreeBytes), output.Count(n.Chunks), n.Version,
			output.Printable(n.Host), output.Printable(cmp.Or(n.Rack, "-")), output.Printable(cmp.Or(strings.Join(n.Labels, ","), "-")))
	}
	if err := table.Flush(); err != nil {
		return err
	}
	for _, n := range nodes {
		for _, fault := range diskFaults(n) {
			fmt.Fprintf(w, "chunkserver %d: %s\n", n.Node, fault)
		}
	}
	return nil
}

func nodeState(n *pb.NodeStatus) string {
	states := []string{"alive"}
	switch {
	case diagnosis.Dead(n):
		states[0] = "DEAD"
	case diagnosis.Awaited(n):
		states[0] = "awaited"
	case !n.Alive:
		states[0] = "offline"
	case n.Unreachable:
		states[0] = "UNREACHABLE"
	case n.Reporting:
		states = append(states, "reporting chunks")
	}
	switch {
	case diagnosis.Emptied(n):
		states = append(states, "decommissioned: safe to remove")
	case n.Decommissioned:
		states = append(states, fmt.Sprintf("decommissioning: %s left", output.Chunks(n.ToMove)))
	}
	if n.Maintenance != 0 {
		states = append(states, "in maintenance until "+time.Unix(n.Maintenance, 0).Format("Jan 2 15:04:05"))
	}
	full, draining := 0, 0
	for _, d := range n.Disks {
		if d.Fault == proto.DiskFull {
			full++
		} else if d.Fault == proto.DiskDecommissioned {
			draining++
		}
	}
	if full > 0 {
		states = append(states, fmt.Sprintf("%d of %d disks FULL", full, len(n.Disks)))
	}
	if draining > 0 {
		states = append(states, fmt.Sprintf("%d of %d disks decommissioned", draining, len(n.Disks)))
	}
	if failed := len(diskFaults(n)) - full - draining; failed > 0 {
		states = append(states, fmt.Sprintf("%d of %d disks OUT OF SERVICE", failed, len(n.Disks)))
	}
	if n.ToMove > 0 && !n.Decommissioned && (draining == 0 || len(diskFaults(n)) > full+draining) {
		states = append(states, fmt.Sprintf("%s to move off failing disks", output.Chunks(n.ToMove)))
	}
	return strings.Join(states, ", ")
}

// diskFaults describes each full, slow, failed or decommissioned disk of a chunkserver.
func diskFaults(n *pb.NodeStatus) (list []string) {
	for _, d := range n.Disks {
		switch {
		case d.Fault == proto.DiskFull && d.TotalInodes > 0 && d.FreeInodes == 0:
			list = append(list, fmt.Sprintf("%s FULL: all %s inodes are in use", output.Printable(d.Path), output.Count(d.TotalInodes)))
		case d.Fault == proto.DiskFull:
			list = append(list, output.Printable(d.Path)+" FULL")
		case d.Fault == proto.DiskDecommissioned:
			list = append(list, output.Printable(d.Path)+" "+diagnosis.DrainProgress(d))
		case d.Fault != "":
			list = append(list, fmt.Sprintf("%s OUT OF SERVICE: %s", output.Printable(d.Path), printable.Escape(d.Fault)))
		case d.Sick:
			list = append(list, output.Printable(d.Path)+" SLOW: "+diagnosis.Latencies(d))
		}
	}
	return list
}

// Disks writes the table of the chunkservers' disks.
func Disks(w io.Writer, nodes []*pb.NodeStatus, now time.Time) error {
	table := output.Table(w)
	fmt.Fprint(table, "\nchunkserver\tdisk\tspace\tfree\tsync latency\tscrubbed\tlast full scrub\tfree inodes\tchunks\n")
	for _, n := range nodes {
		for _, d := range n.Disks {
			ended := "never"
			if d.ScrubFinished != 0 {
				ended = output.Ago(uint64(now.Sub(time.Unix(d.ScrubFinished, 0)).Milliseconds()))
			}
			inodes := "-"
			if d.TotalInodes > 0 {
				inodes = output.Count(d.FreeInodes) + " of " + output.Count(d.TotalInodes)
			}
			fmt.Fprintf(table, "%d\t%s\t%s\t%s\t%s\t%s of %s\t%s\t%s\t%s\n", n.Node, output.Printable(d.Path), humanize.IBytes(d.TotalBytes), humanize.IBytes(d.FreeBytes),
				time.Duration(d.LatencyUs)*time.Microsecond, humanize.IBytes(d.ScrubDone), humanize.IBytes(d.ScrubBytes), ended, inodes, output.Count(d.Replicas))
		}
	}
	return table.Flush()
}

// Quarantined counts the quarantined replicas of the nodes.
func Quarantined(nodes ...*pb.NodeStatus) (replicas uint64) {
	for _, n := range nodes {
		for _, d := range n.Disks {
			replicas += d.Quarantined
		}
	}
	return replicas
}
