package registry

import (
	"cmp"
	"fmt"
	"math"
	"math/bits"
	"slices"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/proto"
)

// A placement samples about manyCandidates chunkservers, from at least manyDomains failure domains
// if there are that many. No chain is longer than manyDomains.
const (
	manyCandidates = 64
	manyDomains    = 8
)

// Extend chooses want chunkservers under a rule, head first, and fewer if there are not enough, but
// no fewer than least. It avoids the failure domains of keep if it can, and those in exclude.
//
// Chosen are connected chunkservers with room: on distinct hosts before several on one host, fast
// disks before slow ones, the less loaded before the more loaded, the emptier before the fuller, and
// among equals the one that was not chosen for longest. Suspects are left out where least others are
// there. Of many chunkservers some are looked at, every time others: a placement costs the same
// however many there are.
//
// NoSpace: enough are alive, and too few have room. TooFewReplicas: too few are alive, or those
// with room may be about to come back.
func (r *Registry) Extend(rule Rule, keep []proto.NodeID, want, least int, exclude ...proto.NodeID) ([]proto.NodeID, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var s sampled
	if exclude = slices.Concat(keep, exclude); rule.Fallback == "" {
		s = r.sample(rule, exclude, rule.Allows)
	} else {
		s = r.sampleTiers(rule, exclude, want)
	}
	candidates, connected, trusted, awaited := s.candidates, s.connected, s.trusted, s.awaited
	switch {
	case connected < least:
		return nil, proto.E(proto.TooFewReplicas, "place chunk", "",
			fmt.Sprintf("%d %s are alive and %d are needed; start more", connected, rule.servers(), least))
	case len(candidates) < least && len(candidates)+awaited >= least:
		return nil, proto.E(proto.TooFewReplicas, "place chunk", "",
			fmt.Sprintf("%d of %d live chunkservers have free space and %d are needed; %d more may reconnect shortly", len(candidates), connected, least, awaited))
	case len(candidates) < least:
		return nil, proto.E(proto.NoSpace, "place chunk", "",
			fmt.Sprintf("%d of %d live chunkservers have free space and %d are needed; delete files or add chunkservers", len(candidates), connected, least))
	}
	if trusted >= least {
		candidates = slices.DeleteFunc(candidates, func(c candidate) bool { return c.distrusted() })
	}
	return r.chooseHead(r.pick(rule, candidates, want, keep, false)), nil
}

// sampled has the candidates of a sample. It counts the chunkservers seen that are connected,
// unsuspected candidates, or expected back.
type sampled struct {
	candidates                  []candidate
	connected, trusted, awaited int
}

// sample collects candidates domain by domain, so that one large host cannot fill the sample.
func (r *Registry) sample(rule Rule, exclude []proto.NodeID, admits func(proto.Site) bool) sampled {
	var connected, trusted, awaited int
	r.groupDomains()
	kind := &r.hosts
	if rule.PerRack > 0 {
		kind = &r.racks
	}
	now, domains := r.opts.Now(), kind.list
	candidates := make([]candidate, 0, min(manyCandidates, len(r.ordered)))
	for i := 0; i < len(domains) && trusted < manyCandidates; i++ {
		d := &domains[kind.turn%len(domains)]
		kind.turn = (kind.turn + 1) % len(domains)
		enough := trusted + manyCandidates/min(len(domains), manyDomains)
		for j := 0; j < len(d.nodes) && trusted < enough; j++ {
			n := d.nodes[d.next]
			d.next = (d.next + 1) % len(d.nodes)
			switch {
			case slices.Contains(exclude, n.id), !admits(n.site):
			case r.awaits(n, now):
				awaited++
			case n.serves(now):
				connected++
				if n.room() < r.opts.MinRoom {
					continue
				}
				candidates = append(candidates, r.candidate(n))
				if !n.distrusted() {
					trusted++
				}
			}
		}
	}
	return sampled{candidates, connected, trusted, awaited}
}

// Copies describes the further replicas or shards that a chunk needs.
type Copies struct {
	Rule    Rule
	Chunk   proto.ChunkID
	Bytes   uint64 // of the chunk
	Want    int
	Keep    []proto.NodeID          // members that stay
	Prefer  []proto.NodeID          // members without a replica, first choice where the hosts allow
	Allowed func(proto.NodeID) bool // called with the registry locked, as is Busy
	Busy    func(proto.NodeID) bool
	// CanWait is set if the chunk lacks no replica. A chunkserver that is in maintenance or has
	// only just disconnected then counts as busy rather than gone.
	CanWait bool
	// UsesReserve allows the copies to take space that is kept for writers.
	UsesReserve bool
	// HasRelatives says that the chunk can share blocks with others, so that a chunkserver with
	// reflinks is better. One of Relatives has such a chunk, and is worth waiting for.
	HasRelatives bool
	Relatives    []proto.NodeID
}

func (req *Copies) admits(n *node) bool {
	return (req.Rule.Parity > 0 || !slices.Contains(req.Keep, n.id)) && req.Rule.Allows(n.site) && req.Allowed(n.id)
}

// PlaceCopies chooses the targets of background copies by the rules of Place. A chunkserver with
// an older replica comes first, because little is copied to it. If the best host has only busy or
// suspected chunkservers, it returns fewer targets instead of settling for a worse host. Servers
// keep their reserve: one that may reach it by copies not yet reported counts as busy.
func (r *Registry) PlaceCopies(req Copies) []proto.NodeID {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.pick(req.Rule, r.candidates(req), req.Want, req.Keep, false)
}

// PlaceShards chooses a chunkserver for each shard, of that size, of a new group. It returns nil
// rather than break the rule, or use a chunkserver that is busy or short of space. busy is called
// with the registry locked.
func (r *Registry) PlaceShards(rule Rule, bytes uint64, busy func(proto.NodeID) bool) []proto.NodeID {
	r.mu.Lock()
	defer r.mu.Unlock()
	candidates := r.candidates(Copies{Rule: rule, Bytes: bytes, Busy: busy, Allowed: func(proto.NodeID) bool { return true }})
	candidates = slices.DeleteFunc(candidates, func(c candidate) bool { return c.busy || c.tight })
	if chosen := r.pick(rule, candidates, rule.Copies, nil, true); len(chosen) == rule.Copies {
		return chosen
	}
	return nil
}

func (r *Registry) candidates(req Copies) (candidates []candidate) {
	now, charges := r.opts.Now(), lazyCharges{r: r, all: r.allCharges()}
	candidates = make([]candidate, 0, min(len(r.ordered), 2*enoughIdeal))
	start, ideal, sampled := 0, 0, r.samplesFor(req)
	if sampled {
		r.groupDomains()
		start = r.copyTurn
	}
	for i := 0; i < len(r.ordered) && ideal < enoughIdeal; i++ {
		n := r.ordered[(start+i)%len(r.ordered)]
		absent := req.CanWait && !n.leaving && (now.Before(n.away) || r.awaits(n, now))
		if !absent && !r.takesAt(n, now) || !req.admits(n) {
			continue
		}
		spare, need := r.spare(n), n.need(req.Chunk, req.Bytes)
		if absent || req.UsesReserve {
			need = 0
		}
		if !spare.holds(need) {
			continue
		}
		c, held := r.candidate(n), n.strays[req.Chunk]
		c.has = held.Version != 0 && !held.Corrupt && !held.Accused && !held.Slow && !held.Failing
		c.slow = c.slow || held.Offline() && slices.ContainsFunc(n.disks, diagnosis.Hangs)
		c.preferred = !absent && slices.Contains(req.Prefer, n.id)
		c.related = !absent && !n.suspect && slices.Contains(req.Relatives, n.id)
		c.sharing = req.HasRelatives && n.hasReflinks()
		c.busy = absent || n.suspect && !c.preferred || req.Busy(n.id) || !charges.leave(n, spare, need)
		c.tight = !absent && held.Version == 0 && n.room() <= req.Bytes
		if candidates = append(candidates, c); sampled && r.isIdeal(req, c) {
			ideal, r.copyTurn = ideal+1, (start+i+1)%len(r.ordered)
		}
	}
	return candidates
}

// enoughIdeal candidates end the search for a copy's target, so that it costs the same in a cluster
// of any size. Only load and free space could make another one better.
const enoughIdeal = 16

// samplesFor reports whether the cluster is large, and no particular chunkserver is best for a copy.
func (r *Registry) samplesFor(req Copies) bool {
	return len(r.ordered) > manyCandidates && req.Want == 1 && len(req.Prefer) == 0 && !req.HasRelatives && r.strayed[req.Chunk] == 0
}

// isIdeal reports whether a candidate can take the copy now, in a failure domain of its own.
func (r *Registry) isIdeal(req Copies, c candidate) bool {
	onTier := req.Rule.Fallback == "" || req.Rule.Wants(c.site)
	return onTier && !c.busy && !c.tight && !slices.ContainsFunc(req.Keep, func(id proto.NodeID) bool {
		other := r.nodes[id]
		return other != nil && (other.host == c.host || req.Rule.PerRack > 0 && other.rack == c.rack)
	})
}

// pick chooses the chunkserver of every new copy: each goes to the host that has the fewest so far,
// in a rack that is not full, among those with space for it. If strict, it stops rather than break
// the rule. It consumes candidates.
func (r *Registry) pick(rule Rule, candidates []candidate, want int, keep []proto.NodeID, strict bool) []proto.NodeID {
	r.groupDomains()
	if rule.Fallback != "" {
		for i := range candidates {
			candidates[i].fallback = !rule.Wants(candidates[i].site)
		}
	}
	occupy := func(n *node) {
		for i := range candidates {
			c := &candidates[i]
			if c.host == n.host {
				c.crowd++
			}
			if c.rack == n.rack && rule.PerRack > 0 {
				c.inRack++
				c.rackFull = rule.rackFull(c.inRack)
			}
		}
		candidates = slices.DeleteFunc(candidates, func(c candidate) bool {
			return c.node == n && rule.Parity == 0 || strict && (c.crowd > 0 || c.rackFull) || rule.Parity > 0 && c.crowd >= rule.Parity
		})
	}
	for _, id := range keep {
		if n := r.nodes[id]; n != nil && rule.Allows(n.site) {
			occupy(n)
		}
	}
	chosen := make([]proto.NodeID, 0, want)
	for ; want > 0 && len(candidates) > 0; want-- {
		best := slices.MinFunc(candidates, better)
		occupy(best.node)
		if !best.busy {
			chosen = append(chosen, best.id)
			r.picks++
			best.picked = r.picks
			best.placed++
		}
	}
	return chosen
}

// candidate is a chunkserver with what it is chosen by. Load and free space are coarse, so that
// servers that are much alike take turns.
type candidate struct {
	*node
	tight     bool // the chunk fits only if it is sparse, or only in the reserve of a tier
	fallback  bool // it is on the other tier
	slow      bool // its disk is slow, or it has the chunk on one that hangs
	preferred bool
	related   bool // the copy would share blocks with a replica that it has
	sharing   bool // later copies would share blocks with this one
	busy      bool
	has       bool // an older replica of the chunk
	crowd     int  // copies of the chunk on its host
	inRack    int  // and in its rack, if racks matter
	rackFull  bool
	load      int
	free      int64
}

func (r *Registry) candidate(n *node) candidate {
	return candidate{node: n, slow: r.slow(n), load: n.loadClass(), free: n.freeClass(r.opts.ChunkSize)}
}

func better(a, b candidate) int {
	first := func(isA bool) int {
		if isA {
			return -1
		}
		return 1
	}
	switch {
	case a.tight != b.tight:
		return first(b.tight)
	case a.fallback != b.fallback:
		return first(b.fallback)
	case a.crowd != b.crowd:
		return first(a.crowd < b.crowd)
	case a.rackFull != b.rackFull:
		return first(b.rackFull)
	case a.slow != b.slow:
		return first(b.slow)
	case a.preferred != b.preferred:
		return first(a.preferred)
	case a.related != b.related:
		return first(a.related)
	case a.busy != b.busy:
		return first(b.busy)
	case a.has != b.has:
		return first(a.has)
	case a.sharing != b.sharing:
		return first(a.sharing)
	}
	return cmp.Or(cmp.Compare(a.inRack, b.inRack), cmp.Compare(a.load, b.load), cmp.Compare(b.free, a.free), cmp.Compare(a.picked, b.picked), cmp.Compare(a.id, b.id))
}

// loadClass is the power of two of what is under way there, beyond a base that
// counts as idle. Chunks placed since the last heartbeat are load to come.
func (n *node) loadClass() int { return bits.Len32((n.load + n.placed) / 64) }

// freeClass is the free space in tenths of the size, once the chunks placed since the last heartbeat
// are full. Without those, a fast writer would avoid whichever server has reported last.
func (n *node) freeClass(chunkSize uint64) int64 {
	total, free := n.space()
	tenth := float64(max(total/10, 1))
	return int64(math.Floor((float64(free) - float64(n.placed)*float64(chunkSize)) / tenth))
}

// Suspect notes that a client could not reach chunkservers. One that was stopped or cut off
// would hold up every writer that is given a chunk there. Their next heartbeats clear them.
func (r *Registry) Suspect(ids []proto.NodeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range ids {
		if n := r.nodes[id]; n != nil {
			n.suspect = true
		}
	}
}

// Full notes that chunkservers had no room for a write. Their next heartbeats tell more.
func (r *Registry) Full(ids []proto.NodeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range ids {
		if n := r.nodes[id]; n != nil {
			n.full = true
		}
	}
}

// room is the free space of the emptiest working disk: a chunk lies on one disk.
func (n *node) room() (room uint64) {
	if n.full {
		return 0
	}
	for _, d := range n.disks {
		if d.Fault == "" {
			room = max(room, d.FreeBytes)
		}
	}
	return room
}
