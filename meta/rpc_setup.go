package meta

import (
	"cmp"
	"context"
	"net"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/meta/internal/membership"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// maxProbes is the number of servers on a host.
const maxProbes = 2

// setupServer implements pb.SetupServer. Its callers may be anybody.
type setupServer struct {
	pb.UnimplementedSetupServer
	master *Master
}

// Preflight describes the cluster to a host that may join it, or names the leader.
func (s setupServer) Preflight(ctx context.Context, req *pb.PreflightRequest) (*pb.PreflightReply, error) {
	m, entry := s.master, entryOf(ctx)
	_, encrypted := entry.Conn.(*auth.Conn)
	hasToken := encrypted && len(req.Secret) > 0
	if !hasToken && (entry.Refusal != nil || entry.Peer == nil) {
		return nil, cmp.Or[error](entry.Refusal, auth.ErrNoCredentials)
	}
	view := m.node.View()
	if hasToken && view.Leader != 0 && view.Leader != view.Self {
		return &pb.PreflightReply{Leader: view.Find(view.Leader).Address}, nil
	}
	reply := &pb.PreflightReply{Cluster: m.cluster.String()}
	for _, member := range membership.Status(view, m.ownAddress()) {
		reply.Masters = append(reply.Masters, member.Address)
		if member.Reachable && member.Role != "learner" {
			reply.Serving = append(reply.Serving, member.Address)
		}
	}
	var role auth.Role
	err := inTerm(m, func(t *term) (err error) {
		if !hasToken {
			role = entry.Peer.Role
		} else if role, err = t.security.RoleOfToken(req.Secret, req.PublicKey); err != nil {
			m.audit.Refused(entry.Who(), "join", err)
			return err
		}
		for _, node := range t.nodes.Status() {
			if t.nodes.Connected(proto.NodeID(node.Node)) {
				reply.Serving = append(reply.Serving, node.Address)
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	// These roles can make the servers connect to any address anyway, by advertising it.
	if len(req.Probes) > maxProbes || len(req.Probes) > 0 && role != auth.RoleAdmin && role != auth.RoleChunkserver {
		return nil, proto.E(proto.NotPermitted, "probe", "", "only a server may ask for probes, and only for two")
	}
	if err := probe(ctx, req.Probes); err != nil {
		reply.ProbeError = err.Error()
	}
	reply.UnixMs = time.Now().UnixMilli()
	return reply, nil
}

// probe bypasses the cache of names, because an operator may just have corrected one.
func probe(ctx context.Context, addresses []string) error {
	var group errgroup.Group
	for _, address := range addresses {
		group.Go(func() error {
			conn, err := (&net.Dialer{Timeout: auth.ProbeTimeout}).DialContext(ctx, "tcp", address)
			if err != nil {
				return err
			}
			return conn.Close()
		})
	}
	return group.Wait()
}
