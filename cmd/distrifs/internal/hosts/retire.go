package hosts

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/admin"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/confirm"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// retire drains the running chunkservers before it takes anything from a host, so that until then
// the task can be given up. Dead ones have nothing to give, and are not waited for until the end.
func (t *task) retire(ctx context.Context, yes bool) error {
	t.identities = true
	var r retirement
	began := time.Now()
	plan := func(v *view, h *host) (err error) {
		r, err = v.planRetirement(h, v.asked.Sub(began))
		return err
	}
	v, h, err := t.admit(ctx, plan)
	if err != nil {
		return err
	}
	name := output.Printable(h.name)
	if r.replaced {
		name = "the former " + name
	}
	if parts := r.parts(); !t.dryRun && len(parts) > 0 {
		warning := fmt.Sprintf("this retires %s for good: %s", name, strings.Join(parts, ", "))
		if !r.replacement || yes {
			err = confirm.Destruction(ctx, yes, t.conn.Addresses(), warning)
		} else if !confirm.Ask(ctx, t.conn.Addresses(), "The former "+name+" is retired already. Retire the one that runs now, too") {
			err = fmt.Errorf("the former %s is retired already; to retire the one that runs now, add --yes", name)
		}
		if err != nil {
			return err
		}
	}
	if err := t.decommission(ctx, r.nodes); err != nil {
		return err
	}
	if alive := filter(r.nodes, (*pb.NodeStatus).GetAlive); len(alive) > 0 {
		if err := t.drain(ctx, alive); err != nil {
			return err
		}
		if !t.dryRun { // that may have taken hours
			if v, h, err = t.admit(ctx, plan); err != nil {
				return err
			}
		}
	}
	mastersLeft := len(filter(v.Masters, votes)) - len(filter(r.masters, votes))
	for _, m := range r.masters {
		if err := t.step("remove the master "+output.Printable(m.Address), func() error {
			return admin.RemoveMaster(ctx, io.Discard, t.conn.Conn, m.Address)
		}); err != nil {
			return err
		}
	}
	for _, identity := range r.revoke {
		if err := t.revoke(ctx, identity); err != nil {
			return err
		}
	}
	dead := filter(r.nodes, func(n *pb.NodeStatus) bool { return !n.Alive })
	if len(dead) > 0 && !r.lacking && !slices.Contains(r.revoke, v.self) {
		if err := t.drain(ctx, dead); err != nil {
			return err
		}
	}
	for _, note := range v.notes(h, r, mastersLeft) {
		fmt.Println("note:", note)
	}
	switch {
	case t.dryRun:
	case r.lacking:
		fmt.Printf("The cluster has retired %s. Its data has too few replicas until you add a host with 'distrifs setup'; keep its disks until then.\n", name)
	case r.replaced:
		fmt.Printf("The cluster has retired %s. The host that has its address now stays in service.\n", name)
	default:
		fmt.Printf("The cluster has retired %s. It may be switched off.\n", name)
	}
	return nil
}

// parts lists what the retirement would change.
func (r retirement) parts() (parts []string) {
	for _, n := range r.nodes {
		if !n.Decommissioned {
			parts = append(parts, fmt.Sprintf("chunkserver %d", n.Node))
		}
	}
	for _, m := range r.masters {
		parts = append(parts, "master "+output.Printable(m.Address))
	}
	for _, identity := range r.revoke {
		parts = append(parts, "identity "+output.Printable(identity))
	}
	return parts
}

// notes says what a retirement leaves to the operator.
func (v *view) notes(h *host, r retirement, mastersLeft int) (notes []string) {
	if len(r.inUse) > 0 {
		notes = append(notes, "these identities stay valid, because they are in use, perhaps on other hosts: "+output.Printable(strings.Join(r.inUse, ", ")))
	}
	if len(v.identities) > 0 && !slices.ContainsFunc(v.identities, func(id *pb.IdentityInfo) bool { return v.owns(h, id) }) {
		notes = append(notes, "no identity is named after this host; look for its identities with 'distrifs identities', and revoke them")
	}
	if len(r.masters) > 0 && len(v.identities) > 0 {
		notes = append(notes, "its master knew the CA's key, so run 'distrifs ca rotate' if its disk leaves your control; if you keep its master.pem for restores, save another")
	}
	if len(r.masters) > 0 && mastersLeft < 3 {
		notes = append(notes, fmt.Sprintf("with %s, the cluster survives the loss of none; 'distrifs setup' adds one with the next host", output.Counted(uint64(mastersLeft), "master")))
	}
	return notes
}

func (t *task) decommission(ctx context.Context, nodes []*pb.NodeStatus) error {
	for _, n := range filter(nodes, func(n *pb.NodeStatus) bool { return !n.Decommissioned }) {
		if err := t.step(fmt.Sprintf("decommission chunkserver %d", n.Node), func() error {
			_, err := t.operate(ctx, &pb.OperateRequest{Move: pb.Move_MOVE_DECOMMISSION, Node: n.Node, On: true})
			return err
		}); err != nil {
			return err
		}
	}
	// Repair would wait for its return.
	return t.endMaintenance(ctx, filter(nodes, func(n *pb.NodeStatus) bool { return n.Maintenance != 0 }))
}

func (t *task) drain(ctx context.Context, nodes []*pb.NodeStatus) error {
	return t.step("wait until its chunks are on other hosts", func() error {
		_, _, err := t.await(ctx, func(v *view, _ *host) error { return v.checkDrained(nodes) })
		return err
	})
}

func (v *view) checkDrained(nodes []*pb.NodeStatus) error {
	var left uint64
	for _, n := range v.Nodes {
		if !slices.ContainsFunc(nodes, func(o *pb.NodeStatus) bool { return o.Node == n.Node }) {
			continue
		} else if !n.Decommissioned {
			return fmt.Errorf("the decommissioning of chunkserver %d was cancelled", n.Node)
		}
		left += n.ToMove
	}
	if left > 0 {
		return pending(fmt.Sprintf("%s left; repair: %s", output.Chunks(left), output.Printable(diagnosis.RepairText(v.StatusReply))))
	}
	return nil
}

func (t *task) revoke(ctx context.Context, identity string) error {
	return t.step("revoke the identity "+output.Printable(identity), func() error {
		c := control.SecurityClient{SecurityClient: pb.NewSecurityClient(t.conn), Conn: t.conn}
		_, err := control.Call(ctx, c, c.RevokeIdentity, &pb.RevokeRequest{Name: identity})
		if identity == t.conn.Identity() && proto.KindOf(err) == proto.Unauthenticated {
			return nil // the revocation has cut off its own reply
		}
		return err
	})
}
