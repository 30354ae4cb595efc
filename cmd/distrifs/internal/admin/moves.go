package admin

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// DecommissionCommand returns 'distrifs decommission'.
func DecommissionCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "decommission NODE",
		Short: "Move all chunks off a chunkserver or one disk before removing it",
		Args:  cli.Args(1, 1),
		Long: `Move all chunks off a chunkserver. NODE is its ID or address, as shown by 'distrifs status'.

The chunkserver keeps serving but gets no new chunks. Each replica is copied elsewhere
before it is dropped, so redundancy never decreases. Stop the chunkserver when
'distrifs status' shows it as safe to remove. Decommissioning continues across master
restarts.

With --disk, only that data directory is drained. Its chunks move to the chunkserver's other
disks, or to other chunkservers if those lack space. That continues across restarts of the
chunkserver, and 'distrifs status' shows how many chunks are left.`,
		Example: `distrifs decommission 4
distrifs decommission 4 --disk /srv/disk2
distrifs decommission 10.0.0.5:9421 --cancel`,
	}
	cancel := c.Flags().Bool("cancel", false, "cancel decommissioning; chunks already moved are not moved back")
	disk := c.Flags().String("disk", "", "drain only this data directory (`DIR`), as 'distrifs status --disks' shows it")
	asJSON := output.JSONFlag(c)
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		switch {
		case args[0] == "":
			return cli.Usagef("NODE is empty: expected an ID or address from 'distrifs status'")
		case c.Flags().Changed("disk") && *disk == "": // an unset variable must not mean all disks
			return cli.Usagef("--disk needs a directory from 'distrifs status --disks', not %q", *disk)
		case *disk != "":
			return decommissionDisk(ctx, *master, args[0], *disk, !*cancel, *asJSON)
		}
		return operate(ctx, *master, args[0], &pb.OperateRequest{Move: pb.Move_MOVE_DECOMMISSION, On: !*cancel}, *asJSON, func(node uint32, r *pb.OperateReply) string {
			if *cancel {
				return fmt.Sprintf("decommissioning of chunkserver %d cancelled; it keeps %s", node, placedText(r))
			}
			return fmt.Sprintf("decommissioning chunkserver %d, which holds %s; 'distrifs status' shows the progress", node, placedText(r))
		})
	})
	return c
}

// placedText names uncommitted chunks separately: most are not on the chunkserver's disks.
func placedText(r *pb.OperateReply) string {
	text := output.Chunks(r.Chunks - r.Assigned)
	if r.Assigned > 0 {
		text += fmt.Sprintf(" (plus %s reserved for new data)", output.Count(r.Assigned))
	}
	return text
}

// MaintenanceCommand returns 'distrifs maintenance'.
func MaintenanceCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "maintenance NODE on|off",
		Short: "Take a chunkserver offline temporarily without triggering repair",
		Args:  cli.Args(2, 2),
		Long: `Put a chunkserver into maintenance, or end it. NODE is its ID or address, as shown by
'distrifs status'.

A chunkserver in maintenance gets no new chunks and can be stopped without its chunks being
re-replicated. Chunks written while it is down have one replica fewer until it returns.
Maintenance ends by itself when the chunkserver has restarted, or after the time given by --for.`,
		Example: `distrifs maintenance 4 on --for 20m
distrifs maintenance 4 off`,
	}
	length := c.Flags().Duration("for", time.Hour, "duration of the maintenance, at most 7d")
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		if args[1] != "on" && args[1] != "off" {
			return cli.Usagef("invalid argument %q: expected on or off", args[1])
		}
		on := args[1] == "on"
		if on && *length < time.Second {
			return cli.Usagef("--for must be at least 1s")
		}
		req := &pb.OperateRequest{Move: pb.Move_MOVE_MAINTENANCE, On: on, Seconds: uint64(length.Seconds())}
		return operate(ctx, *master, args[0], req, false, func(node uint32, r *pb.OperateReply) string {
			if !on {
				return fmt.Sprintf("chunkserver %d is no longer in maintenance", node)
			}
			text := fmt.Sprintf("chunkserver %d (%s) is in maintenance for %s", node, output.Chunks(r.Chunks-r.Assigned), proto.FormatDuration(*length))
			if r.OnlyThere > 0 {
				text += fmt.Sprintf("\nwarning: do not stop it yet: it has the only available replica of %s; the other replicas are offline or in maintenance", output.Chunks(r.OnlyThere))
			}
			return text
		})
	})
	return c
}

// RebalanceCommand returns 'distrifs rebalance'.
func RebalanceCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "rebalance",
		Short: "Even out disk usage across chunkservers and their disks",
		Long: `Move chunks from fuller to emptier chunkservers until each is within 5% of the cluster's usage,
and likewise between the disks of each chunkserver. Rebalancing runs in the background, has lower
priority than repair and shares its rate limit. New chunks are placed by free space anyway; use
this command to move existing data after adding chunkservers or disks.`,
		Example: `distrifs rebalance
distrifs rebalance --cancel`,
	}
	cancel := c.Flags().Bool("cancel", false, "stop rebalancing; chunks already moved are not moved back")
	c.RunE = cli.Run(func(ctx context.Context, _ []string) error {
		return operate(ctx, *master, "", &pb.OperateRequest{Move: pb.Move_MOVE_REBALANCE, On: !*cancel}, false, func(uint32, *pb.OperateReply) string {
			if *cancel {
				return "rebalancing stopped"
			}
			return "rebalancing started; 'distrifs status' shows the progress"
		})
	})
	return c
}

// operate sends req for the named chunkserver, or for the cluster if name is empty, and prints the
// result.
func operate(ctx context.Context, master, name string, req *pb.OperateRequest, asJSON bool, describe func(node uint32, r *pb.OperateReply) string) error {
	return remote.WithClient(ctx, "operate", master, func(c *client.Client) error {
		var idle string
		if name != "" || !req.On {
			status, err := c.Status(ctx)
			if err == nil && name != "" {
				req.Node, err = control.FindNode(status.Nodes, name)
			}
			if err != nil {
				return err
			}
			idle = nothingToCancel(status, req)
			if req.Move == pb.Move_MOVE_DECOMMISSION && !req.On {
				warnOfDrains(statusOf(status.Nodes, req.Node))
			}
		}
		reply, err := c.Operate(ctx, req)
		if err != nil {
			return err
		}
		warnings := os.Stdout
		if asJSON { // only for decommissioning
			if warnings = os.Stderr; idle != "" {
				fmt.Fprintln(warnings, "warning:", idle)
			}
			if err := output.WriteJSON(os.Stdout, map[string]any{"node": req.Node, "disk": "", "decommissioned": req.On, "chunks": reply.Chunks - reply.Assigned}); err != nil {
				return err
			}
		} else {
			fmt.Println(cmp.Or(idle, describe(req.Node, reply)))
		}
		if name == "" || !req.On {
			return nil
		}
		status, err := c.Status(ctx)
		if err != nil {
			return fmt.Errorf("check whether writes can continue: %w", err)
		}
		fmt.Fprint(warnings, writesWarning(status, req))
		return nil
	})
}

// nothingToCancel describes a request to end something that is not going on, or returns "".
func nothingToCancel(s *pb.StatusReply, req *pb.OperateRequest) string {
	switch n := statusOf(s.Nodes, req.Node); {
	case req.On:
	case req.Move == pb.Move_MOVE_DECOMMISSION && !n.GetDecommissioned():
		return fmt.Sprintf("nothing to cancel: chunkserver %d was not being decommissioned", req.Node)
	case req.Move == pb.Move_MOVE_MAINTENANCE && n.GetMaintenance() == 0:
		return fmt.Sprintf("nothing to end: chunkserver %d was not in maintenance", req.Node)
	case req.Move == pb.Move_MOVE_REBALANCE && !s.Rebalancing:
		return "nothing to cancel: the cluster was not rebalancing"
	}
	return ""
}

// writesWarning warns if too few chunkservers still accept new chunks.
func writesWarning(s *pb.StatusReply, req *pb.OperateRequest) string {
	undo := fmt.Sprintf("distrifs maintenance %d off", req.Node)
	if req.Move == pb.Move_MOVE_DECOMMISSION {
		undo = fmt.Sprintf("distrifs decommission %d --cancel", req.Node)
	}
	left := diagnosis.Writable(s)
	remain := output.Counted(uint64(left), "chunkserver") + " left for new chunks"
	switch {
	case left < s.MinReplicas:
		return fmt.Sprintf("warning: writes stop: %s, but a write needs %d; undo with '%s'\n", remain, s.MinReplicas, undo)
	case left == s.MinReplicas:
		return fmt.Sprintf("warning: writes stop if one more chunkserver fails: %s\n", remain)
	case left < s.Replicas:
		return fmt.Sprintf("warning: new chunks get fewer than %d replicas: %s\n", s.Replicas, remain)
	}
	return ""
}
