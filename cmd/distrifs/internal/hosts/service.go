package hosts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/admin"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto/pb"
)

const maintenanceTime = time.Hour

func (t *task) service(ctx context.Context) error {
	v, h, err := t.admit(ctx, func(v *view, h *host) error {
		if err := v.checkAbsence(h); err != nil {
			return err
		} else if outage := v.outage(h); outage != "" {
			return errors.New("while it is down, " + outage)
		}
		return nil
	})
	if err == nil {
		err = t.takeOut(ctx, v, h, func(onlyThere uint64) error {
			if onlyThere > 0 {
				return fmt.Errorf("it has the only replica of %s, which could not be read while it is down", output.Chunks(onlyThere))
			}
			return nil
		})
	}
	if err != nil || t.dryRun {
		return err
	}
	fmt.Printf("It is safe to reboot %s now.\n", output.Printable(h.name))
	if len(h.chunkservers()) > 0 {
		fmt.Printf("Maintenance ends when its chunkserver has restarted, or in an hour. For longer, run: distrifs maintenance %s on --for 8h\n", printable.Word(h.name))
	}
	return nil
}

// takeOut starts the maintenance of a host and moves the leadership away. accept gets the number of
// chunks that no other host can serve.
func (t *task) takeOut(ctx context.Context, v *view, h *host, accept func(onlyThere uint64) error) error {
	var onlyThere uint64
	for _, n := range h.chunkservers() {
		if err := t.step(fmt.Sprintf("start the maintenance of chunkserver %d", n.Node), func() error {
			length := max(maintenanceTime, time.Until(time.Unix(n.Maintenance, 0)))
			reply, err := t.operate(ctx, &pb.OperateRequest{Move: pb.Move_MOVE_MAINTENANCE, Node: n.Node, On: true, Seconds: uint64(length.Seconds())})
			onlyThere = max(onlyThere, reply.GetOnlyThere())
			return err
		}); err != nil {
			return err
		}
	}
	if !t.dryRun && h.servers() > 0 {
		before, err := h, error(nil)
		if v, h, err = t.admit(ctx, func(v *view, h *host) error { return cmp.Or(v.checkOthers(h), accept(onlyThere)) }); err != nil {
			return errors.Join(err, t.endMaintenance(ctx, filter(before.chunkservers(), func(n *pb.NodeStatus) bool { return n.Maintenance == 0 })))
		}
	}
	next := v.successor(h)
	if next == nil {
		return nil
	}
	return t.step("move the leadership to "+output.Printable(next.Address), func() error {
		if err := admin.TransferLeadership(ctx, io.Discard, t.conn.Conn, next.Address); err != nil {
			return err
		}
		_, _, err := t.await(ctx, func(v *view, _ *host) error { return v.checkSettled() })
		return err
	})
}

func (t *task) endMaintenance(ctx context.Context, nodes []*pb.NodeStatus) error {
	for _, n := range nodes {
		if err := t.step(fmt.Sprintf("end the maintenance of chunkserver %d", n.Node), func() error {
			_, err := t.operate(ctx, &pb.OperateRequest{Move: pb.Move_MOVE_MAINTENANCE, Node: n.Node})
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}
