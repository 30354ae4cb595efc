package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// maxMaintenance bounds how long the replicas of an absent chunkserver are not replaced.
const maxMaintenance = 7 * 24 * time.Hour

var operationNames = map[pb.Move]string{
	pb.Move_MOVE_NONE: "operate", pb.Move_MOVE_DECOMMISSION: "decommission",
	pb.Move_MOVE_MAINTENANCE: "maintenance", pb.Move_MOVE_REBALANCE: "rebalance",
}

// Operate begins or ends a decommission, maintenance or rebalance.
func (s *Service) Operate(ctx context.Context, req *pb.OperateRequest) (*pb.OperateReply, error) {
	node := proto.NodeID(req.Node)
	refuse := func(kind proto.Kind, detail string) (*pb.OperateReply, error) {
		return nil, proto.E(kind, operationNames[req.Move], fmt.Sprintf("chunkserver %d", node), detail)
	}
	c := &state.Operate{Node: node, Move: state.Move(req.Move), On: req.On}
	maintenance := req.Move == pb.Move_MOVE_MAINTENANCE && req.On
	switch {
	case !s.knowsNode(node) && req.Move != pb.Move_MOVE_REBALANCE:
		return refuse(proto.NotFound, noSuchNode)
	case maintenance:
		if req.Seconds == 0 || req.Seconds > uint64(maxMaintenance/time.Second) {
			return refuse(proto.Invalid, "the duration must be between 1 second and 7 days")
		}
		c.Until = state.Time{Sec: s.cfg.Now().Add(time.Duration(req.Seconds) * time.Second).Unix()}
	case req.Move == pb.Move_MOVE_DECOMMISSION && req.On:
		if why, advice := s.needed(ctx, node); why != "" {
			return refuse(proto.Busy, why+": "+advice)
		} else if ctx.Err() != nil { // the scan was partial
			return nil, wire.Stopping(operationNames[req.Move])
		}
	}
	if _, err := s.cfg.Store.Propose(c); err != nil {
		return refuse(proto.KindOf(err), err.Error())
	}
	event.Routine(s.cfg.Log, "operator request", "move", operationNames[req.Move], "on", req.On, "node", node)
	syncx.Notify(s.cfg.RepairWake)
	reply := s.chunksOn(ctx, node, maintenance)
	if ctx.Err() != nil { // the counts are partial; the request can be repeated
		return nil, wire.Stopping(operationNames[req.Move])
	}
	return reply, nil
}

// CancelsNothing reports whether a request ends something that is not going on.
func (s *Service) CancelsNothing(req *pb.OperateRequest) (idle bool) {
	if req.On {
		return false
	}
	now := s.cfg.Now().Unix()
	s.cfg.Store.Read(func(st *state.State) {
		if req.Move == pb.Move_MOVE_REBALANCE {
			idle = !st.Rebalancing()
			return
		}
		idle = slices.ContainsFunc(st.Nodes(), func(n state.NodeInfo) bool {
			return uint32(n.ID) == req.Node && (req.Move == pb.Move_MOVE_DECOMMISSION && !n.Decommissioned ||
				req.Move == pb.Move_MOVE_MAINTENANCE && n.Maintenance.Sec <= now)
		})
	})
	return idle
}

// needed says why the cluster cannot do without a chunkserver, or returns "": the default policy, or
// that of a chunk there, could not be met. A dead one helps no policy, and may be given up before its
// replacement exists.
func (s *Service) needed(ctx context.Context, node proto.NodeID) (why, advice string) {
	if s.cfg.Nodes.PresumedDead(node) {
		return "", ""
	}
	var policies []proto.Policy
	var several bool
	s.cfg.Store.Read(func(st *state.State) { policies, several = append(policies, st.DefaultPolicy()), st.HasPolicies() })
	if left, p := s.cfg.Nodes.Staying(node), policies[0]; left < int(p.Replicas) {
		return fmt.Sprintf("%s would remain for %s",
			english.Plural(left, "chunkserver", ""), english.Plural(int(p.Replicas), "replica", "")), "add chunkservers first"
	}
	if !several {
		return "", ""
	}
	s.cfg.Store.EachChunk(ctx, func(_ *state.State, c state.Chunk) bool {
		here := !c.IsShard() && slices.Contains(c.Chain, node) || c.Coded() && slices.Contains(c.Coding.Nodes(), node)
		if here && c.Committed && !slices.Contains(policies, c.Policy) {
			policies = append(policies, c.Policy)
		}
		return true
	})
	topology, site := s.cfg.Nodes.Topology(), s.cfg.Nodes.Site(node)
	for _, p := range policies {
		for _, tier := range p.Tiers() {
			if lacks := topology.Lacks(tier, node); lacks != "" && site.Offers(tier.Label) {
				return fmt.Sprintf("the policy (%v) needs this chunkserver", p), "add others or change the policy first. Without it, " + lacks
			}
		}
	}
	return "", ""
}

// chunksOn counts the chunks that have the node in their chain. For maintenance it also counts the
// committed ones that no other available chunkserver can serve.
func (s *Service) chunksOn(ctx context.Context, node proto.NodeID, maintenance bool) *pb.OperateReply {
	reply := &pb.OperateReply{}
	s.cfg.Store.EachChunk(ctx, func(st *state.State, c state.Chunk) bool {
		if !slices.Contains(c.Chain, node) {
			return true
		}
		reply.Chunks++
		serves := func(m registry.Member) bool {
			// After a failover or restart, a new replica is only presumed until the next heartbeat.
			has := m.Good(c.Version) && m.Dependable() || m.Presumed && m.Unreachable == 0
			return has && m.Node != node && !m.Maintenance
		}
		switch {
		case !c.Committed:
			reply.Assigned++
		case maintenance && c.IsShard():
			whole, _ := st.Chunk(c.ShardOf)
			if h := s.cfg.Chains.Shards(whole); h.Count(func(i int) bool {
				return h.Good(i) && h.Members[i].Node != node && !h.Members[i].Maintenance
			}) < int(whole.Coding.Data) {
				reply.OnlyThere++
			}
		case maintenance && !slices.ContainsFunc(s.cfg.Nodes.Members(c), serves):
			reply.OnlyThere++
		}
		return true
	})
	return reply
}
