//go:build linux

package setup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/clusterdir"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/login"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto/pb"
)

const wholeClusterAdvice = "to destroy the whole cluster, pass --whole-cluster on each host"

// standing is what the cluster and this host's files say about the host's servers.
type standing struct {
	address       string // of its master
	hasMetadata   bool   // and an identity that is not revoked
	masterRunning bool
	node          uint32 // of its disks; 0 if there is none, or if its identity is revoked
	mayHaveChunks bool

	masters []string        // nil if no leader has answered
	status  *pb.StatusReply // nil unless the host is an administrator
}

// isAlone reports whether the cluster has no server on any other host.
func (s standing) isAlone() bool {
	elsewhere := func(n *pb.NodeStatus) bool { return n.Node != s.node && !diagnosis.Emptied(n) }
	return s.isMember() && len(s.masters) == 1 && s.status != nil && !slices.ContainsFunc(s.status.Nodes, elsewhere)
}

// isMember also trusts a running master, because the group may know it by another address.
func (s standing) isMember() bool {
	return s.hasMetadata && (s.masterRunning || s.masters == nil || slices.Contains(s.masters, s.address))
}

// needs names what the cluster may still need of the host.
func (s standing) needs() (servers []string) {
	if s.isMember() {
		servers = append(servers, "master")
	}
	holdsData := s.node != 0 && s.mayHaveChunks
	if s.status != nil {
		holdsData = slices.ContainsFunc(s.status.Nodes, func(n *pb.NodeStatus) bool { return n.Node == s.node && !diagnosis.Emptied(n) })
	}
	if holdsData {
		servers = append(servers, "chunkserver")
	}
	return servers
}

// checkDispensable refuses to undo servers that other hosts may depend on. Silence proves nothing: this
// host may be cut off, or the last one with the metadata.
func (p *plan) checkDispensable(ctx context.Context) error {
	p.masters = p.knownMasters()
	if !p.storesData() {
		if p.has(auth.RoleClient) {
			p.notef("a copy of the credentials would work until 'distrifs identities revoke %s'", printable.Word(p.credentials[auth.RoleClient].Peer.Name))
		}
		return nil
	}
	if p.wholeCluster {
		p.loss = "this host's part of all files"
		return nil
	}
	if clusterdir.Exists(undoMark) && !p.master.running && !p.chunkd.running {
		return nil
	}
	s := standing{
		address: p.master.address, hasMetadata: clusterdir.HasMetadata(p.masterDir()), masterRunning: p.master.running,
		node: p.nodeOf(p.disks), mayHaveChunks: p.chunkd.running || slices.ContainsFunc(p.disks, clusterdir.HasChunks),
	}
	var silence error
	if s.hasMetadata || s.node != 0 {
		silence = p.askStanding(ctx, &s)
	}
	needs := strings.Join(s.needs(), " and ")
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case s.isAlone():
		p.loss = "the whole cluster and its " + output.Counted(s.status.Files, "file")
	case needs != "" && silence != nil:
		return fmt.Errorf("the cluster may need this host's %s, and does not answer (%w); start its masters and run '%s', or, %s",
			needs, silence, retireCommand(p.chunkd.address), wholeClusterAdvice)
	case needs != "":
		return fmt.Errorf("the cluster has other hosts, and counts on this one's %s; first run '%s', or, %s",
			needs, retireCommand(p.chunkd.address), wholeClusterAdvice)
	}
	return nil
}

// askStanding asks with each identity, because a revoked one shows that its server was retired.
func (p *plan) askStanding(ctx context.Context, s *standing) error {
	for _, role := range []auth.Role{auth.RoleMaster, auth.RoleChunkserver, auth.RoleAdmin} {
		if !p.has(role) {
			continue
		}
		as := login.With(ctx, p.credentialsDir(role), []auth.Role{role})
		err := control.WithLeader(as, strings.Join(p.masters, ","), func(conn *leader.Conn) error {
			reply, err := askPreflight(ctx, conn, nil)
			if err != nil {
				return err
			} else if reply.Cluster != p.cluster {
				return errors.New("its masters' addresses lead to another")
			}
			if s.masters = reply.Masters; role == auth.RoleAdmin {
				s.status, err = control.Status(ctx, conn)
			}
			return err
		})
		switch {
		case err != nil && !auth.IsRevoked(err):
			return err
		case err != nil && role == auth.RoleMaster:
			s.hasMetadata = false
		case err != nil && role == auth.RoleChunkserver:
			s.node = 0
		}
	}
	return nil
}
