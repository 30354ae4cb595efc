//go:build linux

package setup

import (
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A new host joins before the old one is retired, because a cluster of three cannot do without any
// of its chunkservers. If both have the same name, 'hosts retire' would mean the new one, so setup
// retires what the old one has left.

func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address) // servers' addresses have a port
	return host
}

func retireCommand(address string) string {
	return printable.Words("distrifs", "hosts", "retire", hostOf(address))
}

// planTakeover adds the step that follows the start of the chunkserver.
func (p *plan) planTakeover(context.Context) error {
	node := p.ownNode()
	revives := node != 0 && p.join != ""
	switch {
	case p.cluster == "":
	case p.role() == auth.RoleAdmin:
		p.add("take over from any earlier server with this name or these disks", func(ctx context.Context) error {
			return control.WithSecurity(p.loggedIn(ctx), strings.Join(p.masters, ","), func(c control.SecurityClient) error {
				return p.takeOver(ctx, c, revives)
			})
		})
	case revives && !p.chunkd.running:
		p.notef("these are the disks of chunkserver %d; if that was retired, run 'distrifs decommission %d --cancel' afterwards", node, node)
	}
	return nil
}

// takeOver also cancels the decommissioning of the chunkserver that the disks belong to, if revives is set.
func (p *plan) takeOver(ctx context.Context, c control.SecurityClient, revives bool) error {
	status, err := control.Status(ctx, c.Conn.Conn)
	if err != nil {
		return err
	}
	own := p.ownNode()
	for _, n := range status.Nodes {
		if n.Node == own && n.Decommissioned && revives {
			if err := decommission(ctx, c, own, false); err != nil {
				return err
			}
			fmt.Printf("Chunkserver %d is in service again.\n", own)
		}
	}
	for _, n := range status.Nodes {
		if own != 0 && n.Node != own && n.Address == p.chunkd.address && !n.Decommissioned {
			if err := decommission(ctx, c, n.Node, true); proto.KindOf(err) == proto.Busy {
				fmt.Printf("Note: chunkserver %d had this address, and %v; then run 'distrifs decommission %[1]d'\n", n.Node, proto.ToFailure(err).Detail)
			} else if err != nil {
				return err
			} else {
				fmt.Printf("Chunkserver %d had this address, and is decommissioned.\n", n.Node)
			}
		}
	}
	if p.join == "" {
		return nil
	}
	return p.revokePredecessor(ctx, c, status)
}

// decommission repeats a refused request, because the new chunkserver counts only once it has reported.
func decommission(ctx context.Context, c control.SecurityClient, node uint32, on bool) error {
	for deadline := time.Now().Add(reportLimit); ; {
		_, err := control.Call(ctx, c, pb.NewMasterClient(c.Conn.Conn).Operate, &pb.OperateRequest{Move: pb.Move_MOVE_DECOMMISSION, Node: node, On: on})
		if proto.KindOf(err) != proto.Busy || time.Now().After(deadline) || syncx.Sleep(ctx, pollEvery) != nil {
			return err
		}
	}
}

// revokePredecessor goes by the host name, which is known to be unique only if the servers advertise it.
func (p *plan) revokePredecessor(ctx context.Context, c control.SecurityClient, status *pb.StatusReply) error {
	name, err := os.Hostname()
	if err != nil || !sameDefaultName(name, hostOf(p.chunkd.address)) {
		return err
	}
	var own, others []string
	for _, role := range roles {
		if saved, err := auth.Load(auth.File(p.credentialsDir(role), role)); err == nil {
			own = append(own, saved.Peer.Name)
		}
	}
	for _, n := range status.Nodes {
		if n.Address != p.chunkd.address {
			others = append(others, hostOf(n.Address))
		}
	}
	list, err := control.Call(ctx, c, c.ListIdentities, &pb.ListIdentitiesRequest{})
	if err != nil {
		return err
	}
	for _, old := range predecessorIdentities(list.Identities, name, own, others) {
		if _, err := control.Call(ctx, c, c.RevokeIdentity, &pb.RevokeRequest{Name: old}); err != nil {
			return err
		}
		fmt.Printf("The earlier host's identity %s is revoked.\n", old)
	}
	return nil
}

func sameDefaultName(a, b string) bool {
	return auth.DefaultName(auth.RoleAdmin, a) == auth.DefaultName(auth.RoleAdmin, b)
}

// predecessorIdentities returns the identities that are named after host, idle, and older than its own.
// There are none unless one is a chunkserver's. That comes last, so that a second run finds the rest.
// A master's identity is revoked when its successor joins.
func predecessorIdentities(all []*pb.IdentityInfo, host string, own, otherHosts []string) (names []string) {
	var ownSince []int64
	for _, id := range all {
		if id.Revoked == 0 && slices.Contains(own, id.Name) {
			ownSince = append(ownSince, id.Joined)
		}
	}
	if len(ownSince) == 0 {
		return nil
	}
	var ofRole []string
	for _, role := range []auth.Role{auth.RoleClient, auth.RoleAdmin, auth.RoleChunkserver} {
		ofRole = nil
		for _, id := range all {
			if id.Role == string(role) && id.Revoked == 0 && id.Connections == 0 && id.Joined < slices.Min(ownSince) &&
				control.FitOf(id, []string{host}, all) != control.Unrelated && control.FitOf(id, otherHosts, all) == control.Unrelated {
				ofRole = append(ofRole, id.Name)
			}
		}
		names = append(names, ofRole...)
	}
	if len(ofRole) == 0 {
		return nil
	}
	return names
}
