package registry

import (
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/proto"
)

// domain is a failure domain: the chunkservers that one fault can take down together.
type domain struct {
	nodes []*node
	next  int // index into nodes where the next sample starts
}

// hostOf returns the host of a data-plane address in a canonical spelling.
func hostOf(address string) string {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		host = address
	}
	host = strings.TrimSuffix(strings.ToLower(host), ".")
	if ip, err := netip.ParseAddr(host); err == nil {
		host = ip.Unmap().String()
	}
	if host == "localhost" || host == "::1" {
		return "127.0.0.1"
	}
	return host
}

// failureDomains groups the chunkservers by host and sets node.domain. This is the only function
// that decides what a failure domain is. It needs mu.
func (r *Registry) failureDomains() []domain {
	if r.domains != nil {
		return r.domains
	}
	byHost := map[string]int{}
	for _, n := range r.ordered {
		host := hostOf(n.address)
		index, ok := byHost[host]
		if !ok {
			index = len(r.domains)
			byHost[host] = index
			r.domains = append(r.domains, domain{})
		}
		n.domain = index
		r.domains[index].nodes = append(r.domains[index].nodes, n)
	}
	return r.domains
}

// Topology is an immutable snapshot of the failure domains. It holds the placement rule: replicas
// of a chunk share a domain only if every domain has one. Its methods take no lock, so a scan can
// call them for every chunk.
type Topology struct {
	domainOf map[proto.NodeID]int
	domains  []domainState
}

type domainState struct {
	inService bool   // has a chunkserver that is not decommissioned, alive or not
	free      uint64 // bytes of the largest replica it can take now
}

// Topology takes a snapshot.
func (r *Registry) Topology() *Topology {
	r.mu.Lock()
	defer r.mu.Unlock()
	t := &Topology{make(map[proto.NodeID]int, len(r.ordered)), make([]domainState, len(r.failureDomains()))}
	for _, n := range r.ordered {
		t.domainOf[n.id] = n.domain
		d := &t.domains[n.domain]
		d.inService = d.inService || !n.leaving
		if r.takes(n) {
			d.free = max(d.free, n.room())
		}
	}
	return t
}

// occupied appends the distinct domains of the nodes to buf.
func (t *Topology) occupied(buf []int, nodes []proto.NodeID) []int {
	for _, id := range nodes {
		if d := t.domain(id); !slices.Contains(buf, d) {
			buf = append(buf, d)
		}
	}
	return buf
}

// domain treats a chunkserver that registered after the snapshot as a domain of its own.
func (t *Topology) domain(id proto.NodeID) int {
	if d, ok := t.domainOf[id]; ok {
		return d
	}
	return -int(id)
}

// Spread is the number of distinct domains that the nodes are in.
func (t *Topology) Spread(nodes []proto.NodeID) int {
	return len(t.occupied(make([]int, 0, 8), nodes))
}

// Misplaced reports whether a chunk that wants so many replicas breaks the rule on these nodes.
// A domain that is down or full counts: the chunk is exposed whether or not it can move now.
func (t *Topology) Misplaced(nodes []proto.NodeID, replicas int) bool {
	return t.shortfall(nodes, replicas, func(d domainState) bool { return d.inService }) > 0
}

// Relocatable is how many replicas of a misplaced chunk of that size can move now, each to a
// domain that has none.
func (t *Topology) Relocatable(nodes []proto.NodeID, replicas int, bytes uint64) int {
	return t.shortfall(nodes, replicas, func(d domainState) bool { return d.free > bytes })
}

// shortfall is how many more of the eligible domains the replicas could be in.
func (t *Topology) shortfall(nodes []proto.NodeID, replicas int, eligible func(domainState) bool) (count int) {
	if len(t.domains) == 1 || len(t.domains) == len(t.domainOf) {
		return 0
	}
	occupied := t.occupied(make([]int, 0, 8), nodes)
	stacked := min(len(nodes), replicas) - len(occupied)
	for d := 0; d < len(t.domains) && count < stacked; d++ {
		if eligible(t.domains[d]) && !slices.Contains(occupied, d) {
			count++
		}
	}
	return count
}

// Preserves reports whether moving a chunk from one set of nodes to another costs it no domain
// that it needs.
func (t *Topology) Preserves(before, after []proto.NodeID, replicas int) bool {
	return t.Spread(after) >= min(t.Spread(before), replicas)
}

// Choose returns count of the candidates to hold replicas beside keep, each the first one in the
// least crowded domain.
func (t *Topology) Choose(keep, candidates []proto.NodeID, count int) (chosen []proto.NodeID) {
	crowd := map[int]int{}
	for _, id := range keep {
		crowd[t.domain(id)]++
	}
	candidates = slices.Clone(candidates)
	for range min(count, len(candidates)) {
		best := slices.MinFunc(candidates, func(a, b proto.NodeID) int { return crowd[t.domain(a)] - crowd[t.domain(b)] })
		candidates = slices.DeleteFunc(candidates, func(id proto.NodeID) bool { return id == best })
		crowd[t.domain(best)]++
		chosen = append(chosen, best)
	}
	return chosen
}
