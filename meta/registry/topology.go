package registry

import (
	"cmp"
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

// domains are the failure domains of one kind.
type domains struct {
	list []domain
	turn int // index into list where the next sample starts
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

// position is what the rules know of a chunkserver.
type position struct {
	site       proto.Site
	host, rack int // indexes into Registry.hosts and racks
}

// SetSite follows what the log says of a chunkserver's site.
func (r *Registry) SetSite(id proto.NodeID, site proto.Site) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if n := r.nodes[id]; n != nil {
		r.setSite(n, site)
	}
}

func (r *Registry) setSite(n *node, site proto.Site) { n.site, r.hosts.list = site, nil }

// Site returns the site of a chunkserver.
func (r *Registry) Site(id proto.NodeID) (site proto.Site) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if n := r.nodes[id]; n != nil {
		site = n.site
	}
	return site
}

func (n *node) hostName() string { return cmp.Or(n.site.Host, hostOf(n.address)) }

// groupDomains groups the chunkservers by host and by rack, and sets their positions. This is the
// only function that decides what a failure domain is. A host is in one rack, so equal host names
// in two racks are two hosts. It needs mu.
func (r *Registry) groupDomains() {
	if r.hosts.list != nil {
		return
	}
	r.racks.list = nil
	byHost, byRack := map[[2]string]int{}, map[[2]string]int{}
	add := func(to *domains, known map[[2]string]int, rack, host string, n *node) int {
		key := [2]string{strings.ToLower(rack), strings.ToLower(host)}
		index, ok := known[key]
		if !ok {
			index, to.list = len(to.list), append(to.list, domain{})
			known[key] = index
		}
		to.list[index].nodes = append(to.list[index].nodes, n)
		return index
	}
	rank := map[*node]int{} // on its host
	for _, n := range r.ordered {
		n.host, n.rack = add(&r.hosts, byHost, n.site.Rack, n.hostName(), n), add(&r.racks, byRack, n.site.Rack, "", n)
		rank[n] = len(r.hosts.list[n.host].nodes)
	}
	for _, rack := range r.racks.list { // so that neighbors in a sample are on different hosts
		slices.SortStableFunc(rack.nodes, func(a, b *node) int { return rank[a] - rank[b] })
	}
}

// Topology is a snapshot of the failure domains that judges sets of chunkservers by a Rule. Its
// methods do not lock the registry, so a scan can call them for every chunk.
type Topology struct {
	byID    map[proto.NodeID]*location
	ordered []*location
	hosts   [][]*location
	uniform bool // all chunkservers share one host, or none do

	standings []standing // by id

	keepsReserve bool // see KeepingReserve
}

// location is a chunkserver in a Topology.
type location struct {
	position
	id        proto.NodeID
	inService bool   // not decommissioned, alive or not
	available bool   // in service, and not dead
	slow      bool   // see Registry.slow
	free      uint64 // bytes of the largest replica it can take now
	spare     uint64 // the same without its reserve
}

// Topology takes a snapshot.
func (r *Registry) Topology() *Topology {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.groupDomains()
	hosts, now := len(r.hosts.list), r.opts.Now()
	t := &Topology{
		byID: make(map[proto.NodeID]*location, len(r.ordered)), hosts: make([][]*location, hosts),
		uniform: hosts == 1 || hosts == len(r.ordered),
	}
	for _, n := range r.ordered {
		s := &location{position: n.position, id: n.id, inService: !n.leaving, slow: r.slow(n)}
		s.available = s.inService && (n.alive || now.Before(n.away) || r.awaits(n, now))
		if r.takes(n) {
			s.free, s.spare = n.room(), r.spareBytes(n)
		}
		t.standings = append(t.standings, make([]standing, int(n.id)+1-len(t.standings))...)
		t.standings[n.id] = standing{n, n.alive && n.reachable() && n.stays(now) && !s.slow, n.alive && n.registered() && !n.reported}
		t.byID[n.id], t.ordered, t.hosts[n.host] = s, append(t.ordered, s), append(t.hosts[n.host], s)
	}
	return t
}

// Nodes lists all chunkservers.
func (t *Topology) Nodes() (ids []proto.NodeID) {
	for _, s := range t.ordered {
		ids = append(ids, s.id)
	}
	return ids
}

// InService reports whether one of them is not decommissioned.
func (t *Topology) InService(id proto.NodeID) bool { return t.byID[id].inService }

// position gives a chunkserver that registered after the snapshot domains of its own.
func (t *Topology) position(id proto.NodeID) position {
	if s, ok := t.byID[id]; ok {
		return s.position
	}
	return position{host: -int(id), rack: -int(id)}
}

// score says how well some chunkservers follow a rule. Those without its label count for nothing.
type score struct {
	servers int
	hosts   int
	fitting int // hosts, but at most Rule.PerRack of each rack
}

func (s score) capped(limit int) score {
	return score{min(s.servers, limit), min(s.hosts, limit), min(s.fitting, limit)}
}

// above is the largest lead of s in any respect.
func (s score) above(other score) int {
	return max(s.servers-other.servers, s.hosts-other.hosts, s.fitting-other.fitting)
}

// tally builds a score. It remembers the hosts and racks of as many copies as a chunk can have.
type tally struct {
	score
	hostList, rackList [proto.MaxDataShards + proto.MaxParityShards]int32
}

func (y *tally) add(at *position, rule Rule) {
	y.servers++
	if slices.Contains(y.hostList[:min(y.hosts, len(y.hostList))], int32(at.host)) {
		return
	}
	y.hostList[min(y.hosts, len(y.hostList)-1)] = int32(at.host)
	y.hosts++
	inRack := 0
	for _, rack := range y.rackList[:y.fitting] {
		if rack == int32(at.rack) {
			inRack++
		}
	}
	if !rule.rackFull(inRack) && y.fitting < len(y.rackList) {
		y.rackList[y.fitting] = int32(at.rack)
		y.fitting++
	}
}

func (t *Topology) tally(nodes []proto.NodeID, rule Rule) (y tally) {
	for _, id := range nodes {
		if at := t.position(id); rule.Wants(at.site) {
			y.add(&at, rule)
		}
	}
	return y
}

// gain adds eligible chunkservers to the tally of nodes until enough of them fit, and returns the
// score, capped at enough.
func (t *Topology) gain(y tally, nodes []proto.NodeID, rule Rule, enough int, eligible func(*location) bool) score {
	for i := 0; i < len(t.hosts) && y.fitting < enough; i++ {
		for _, s := range t.hosts[i] {
			if eligible(s) && rule.Wants(s.site) && rule.Allows(s.site) && !slices.Contains(nodes, s.id) {
				if y.add(&s.position, rule); y.servers >= enough {
					break
				}
			}
		}
	}
	return y.capped(enough)
}

// Spread is the number of distinct hosts that the nodes are on.
func (t *Topology) Spread(nodes []proto.NodeID) int { return t.tally(nodes, Rule{}).hosts }

// Offers reports whether a chunkserver has a label.
func (t *Topology) Offers(id proto.NodeID, label string) bool {
	return t.position(id).site.Offers(label)
}

// Labeled reports whether as many of the nodes have the rule's label as it wants copies, or all.
func (t *Topology) Labeled(nodes []proto.NodeID, rule Rule) bool {
	return rule.Label == "" || t.tally(nodes, rule).servers >= min(len(nodes), rule.Copies)
}

// Misplaced reports whether copies on these nodes break the rule. Replicas may share a domain if
// every other one has a replica too. A domain that is down or full counts: the chunk is exposed
// whether or not it can move now.
func (t *Topology) Misplaced(nodes []proto.NodeID, rule Rule) bool {
	if rule.Parity > 0 {
		return t.tally(nodes, rule).fitting < min(len(nodes), rule.Copies)
	}
	return !t.Labeled(nodes, rule) || t.shortfall(nodes, rule, func(s *location) bool { return s.inService }) > 0
}

// Relocatable is how many misplaced copies of that size can move now, each to a better place.
func (t *Topology) Relocatable(nodes []proto.NodeID, rule Rule, bytes uint64) int {
	return t.shortfall(nodes, rule, func(s *location) bool { return t.fits(s, bytes) })
}

// shortfall is how many of the copies would be better placed on eligible chunkservers.
func (t *Topology) shortfall(nodes []proto.NodeID, rule Rule, eligible func(*location) bool) int {
	if t.uniform && rule.Parity == 0 && rule.Label == "" && rule.PerRack == 0 {
		return 0
	}
	y, count := t.tally(nodes, rule), min(len(nodes), rule.Copies)
	best := t.gain(y, nodes, rule, count, eligible)
	if rule.Parity > 0 { // shards do not double up just to reach the label
		best.servers = 0
	}
	return max(0, best.above(y.score))
}

// Preserves reports whether moving a chunk from one set of nodes to another costs it no label, host
// or rack that it needs.
func (t *Topology) Preserves(before, after []proto.NodeID, rule Rule) bool {
	return t.tally(before, rule).capped(rule.Copies).above(t.tally(after, rule).score) <= 0
}

// Improves reports whether each of the targets gives a chunk a label, host or rack that it lacks.
func (t *Topology) Improves(nodes, targets []proto.NodeID, rule Rule) bool {
	return t.tally(slices.Concat(nodes, targets), rule).capped(rule.Copies).above(t.tally(nodes, rule).score) >= len(targets)
}

// Choose returns count of the candidates to hold copies beside keep, each the first one that suits
// the rule best.
func (t *Topology) Choose(keep, candidates []proto.NodeID, count int, rule Rule) (chosen []proto.NodeID) {
	type crowd struct{ onHost, inRack map[int]int }
	wanted, all := crowd{map[int]int{}, map[int]int{}}, crowd{map[int]int{}, map[int]int{}}
	occupy := func(id proto.NodeID) {
		at := t.position(id)
		all.onHost[at.host]++
		all.inRack[at.rack]++
		if rule.Wants(at.site) {
			wanted.onHost[at.host]++
			wanted.inRack[at.rack]++
		}
	}
	// Chunkservers with another label come last, but they too protect against the loss of a host.
	cost := func(id proto.NodeID) (cost int) {
		at, among := t.position(id), wanted
		if !rule.Wants(at.site) {
			cost, among = 1<<16, all
		}
		if rule.rackFull(among.inRack[at.rack]) {
			cost++
		}
		return cost + 2*among.onHost[at.host]
	}
	for _, id := range keep {
		occupy(id)
	}
	candidates = slices.Clone(candidates)
	for range min(count, len(candidates)) {
		best := slices.MinFunc(candidates, func(a, b proto.NodeID) int { return cmp.Compare(cost(a), cost(b)) })
		candidates = slices.DeleteFunc(candidates, func(id proto.NodeID) bool { return id == best })
		occupy(best)
		chosen = append(chosen, best)
	}
	return chosen
}
