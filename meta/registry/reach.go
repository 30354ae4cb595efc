package registry

import (
	"fmt"
	"slices"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// reach is what is known of the network paths to a chunkserver's data port. Heartbeats say nothing
// of them: they are small, and the chunkserver opens their connection.
type reach struct {
	failures    uint64    // of chains with it
	unreachable time.Time // since when other chunkservers cannot reach it; zero: they can
	notHead     time.Time // until then, a client's complaint keeps it from the head of new chains
}

// notHeadFor is how long a chunkserver that a client could not reach heads no new chain.
const notHeadFor = 5 * time.Minute

func (n *node) cutOff() bool { return !n.unreachable.IsZero() }

// reachable is also false while the block report is overdue: either way, only heartbeats work.
func (n *node) reachable() bool { return !n.cutOff() && n.overdue.IsZero() }

// distrusted reports whether new chunks go elsewhere if they can.
func (n *node) distrusted() bool { return n.suspect || !n.reachable() }

// Reachable reports whether a chunkserver takes orders and other chunkservers can reach it.
func (r *Registry) Reachable(id proto.NodeID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.nodes[id]
	return n != nil && n.takesOrders() && n.reachable()
}

// Peer is a live chunkserver, as the target or the witness of a probe.
type Peer struct {
	Node        proto.NodeID
	Address     string
	Host        int // equal for the chunkservers of one host
	Heard       time.Time
	CanProbe    bool
	Failures    uint64 // of chains with it
	Unreachable bool
}

// Peers lists the live chunkservers.
func (r *Registry) Peers() (peers []Peer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.groupDomains()
	for _, n := range r.ordered {
		if n.alive {
			peers = append(peers, Peer{
				Node: n.id, Address: n.address, Host: n.host, Heard: n.heard,
				CanProbe: n.takesOrders(), Failures: n.failures, Unreachable: n.cutOff(),
			})
		}
	}
	return peers
}

// SetUnreachable records a verdict, and reports whether that changed anything. It refuses to condemn
// more than half of the live chunkservers, because the fault is then likelier the witnesses' (L4).
func (r *Registry) SetUnreachable(id proto.NodeID, unreachable bool) (changed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.nodes[id]
	if n == nil || n.cutOff() == unreachable {
		return false
	}
	if !unreachable {
		n.unreachable = time.Time{}
		return true
	}
	balance := 0
	for _, other := range r.ordered {
		switch {
		case !other.alive:
		case other != n && !other.cutOff():
			balance++
		default:
			balance--
		}
	}
	if balance >= 0 {
		n.unreachable = r.opts.Now()
	}
	return balance >= 0
}

// ChainFailed notes that a writer has blamed members of a chain. All members are probed, because
// the accuser may be the faulty one (L4). A blamed head may be out of reach of clients only, which
// no probe shows. It heads no new chains for a while, which costs nothing if the client was wrong.
func (r *Registry) ChainFailed(chain, blamed []proto.NodeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, id := range chain {
		if n := r.nodes[id]; n != nil && len(blamed) > 0 {
			if n.failures++; i == 0 && slices.Contains(blamed, id) {
				n.notHead = r.opts.Now().Add(notHeadFor)
			}
		}
	}
}

// chooseHead moves the first member that no client has blamed to the front. It needs mu.
func (r *Registry) chooseHead(chain []proto.NodeID) []proto.NodeID {
	now := r.opts.Now()
	if i := slices.IndexFunc(chain, func(id proto.NodeID) bool { return !now.Before(r.nodes[id].notHead) }); i > 0 {
		chain[0], chain[i] = chain[i], chain[0]
	}
	return chain
}

// Sources describes the sources of a copy in the order given, except that those with a slow disk or
// a bad network come last.
func (r *Registry) Sources(chunk proto.ChunkID, nodes []proto.NodeID) []*pb.Replica {
	r.mu.Lock()
	defer r.mu.Unlock()
	var byRank [3][]*pb.Replica
	for _, id := range nodes {
		source, rank := &pb.Replica{Node: uint32(id)}, 0
		if n := r.nodes[id]; n != nil && n.alive {
			if source.Address = n.address; !n.reachable() {
				rank = 2
			} else if n.strays[chunk].Slow {
				rank = 1
			}
		}
		byRank[rank] = append(byRank[rank], source)
	}
	return slices.Concat(byRank[:]...)
}

// Name describes a chunkserver for operators.
func (r *Registry) Name(id proto.NodeID) string {
	if address := r.LastAddress(id); address != "" {
		return fmt.Sprintf("#%d (%s)", id, address)
	}
	return fmt.Sprintf("#%d", id)
}
