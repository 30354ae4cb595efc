package admin

import (
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto/pb"
)

// decommissionDisk begins or cancels the draining of one data directory of the named chunkserver.
func decommissionDisk(ctx context.Context, master, name, dir string, on, asJSON bool) error {
	return control.WithLeader(ctx, master, func(conn *leader.Conn) error {
		status, err := control.Status(ctx, conn)
		if err != nil {
			return err
		}
		node, err := control.FindNode(status.Nodes, name)
		if err != nil {
			return err
		}
		reply, err := control.Query(ctx, conn, diskLimit, func(ctx context.Context) (*pb.DecommissionDiskReply, error) {
			return pb.NewDisksClient(conn).DecommissionDisk(ctx, &pb.DecommissionDiskRequest{Node: node, Path: dir, On: on})
		})
		if err != nil {
			return err
		}
		if !on && statusOf(status.Nodes, node).GetDecommissioned() {
			fmt.Fprintf(os.Stderr, "warning: all of chunkserver %d is still decommissioned; cancel that with 'distrifs decommission %[1]d --cancel'\n", node)
		}
		path, replicas := reply.Disk.GetPath(), reply.Disk.GetReplicas()
		disk := fmt.Sprintf("%s on chunkserver %d", output.Printable(path), node)
		wasInService := func(d *pb.DiskStatus) bool { return d.Path == path && !d.Decommissioned }
		switch {
		case asJSON:
			return output.WriteJSON(os.Stdout, map[string]any{"node": node, "disk": path, "decommissioned": on, "chunks": replicas})
		case !on && slices.ContainsFunc(statusOf(status.Nodes, node).GetDisks(), wasInService):
			_, err = fmt.Printf("nothing to cancel: %s was not being decommissioned\n", disk)
		case !on:
			_, err = fmt.Printf("decommissioning of %s cancelled; it keeps %s\n", disk, output.Chunks(replicas))
		case replicas == 0:
			_, err = fmt.Printf("%s is decommissioned and holds no chunks: it is safe to remove\n", disk)
		default:
			_, err = fmt.Printf("decommissioning %s, which holds %s; 'distrifs status' shows the progress\n", disk, output.Chunks(replicas))
		}
		return err
	})
}

// statusOf returns nil if there is no such chunkserver.
func statusOf(nodes []*pb.NodeStatus, node uint32) *pb.NodeStatus {
	for _, n := range nodes {
		if n.Node == node {
			return n
		}
	}
	return nil
}

// warnOfDrains names the disks that a cancellation for their chunkserver leaves decommissioned.
func warnOfDrains(n *pb.NodeStatus) {
	for _, d := range n.GetDisks() {
		if d.Decommissioned {
			fmt.Fprintf(os.Stderr, "warning: the disk %s is still decommissioned; to cancel that, add --disk %s\n",
				output.Printable(d.Path), printable.Word(d.Path))
		}
	}
}

// diskLimit bounds the wait for the chunkserver, and for the scan that a last disk takes.
const diskLimit = 5 * time.Minute
