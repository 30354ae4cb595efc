package registry

import (
	"slices"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// Replica is what a chunkserver is known to hold of a chunk. Version 0: nothing.
type Replica struct {
	Version  proto.Version
	Unclean  bool // was being written at an unclean stop
	Corrupt  bool // its chunkserver found a block that does not match
	Complete bool // unclean, and nothing that it acknowledged can be missing
	Torn     bool // unclean, and some blocks do not match their checksums
	Copied   bool // unclean, and from a copy of its directory: it may lack synced writes
	Outdated bool // likewise, and the log shows that the copy is older than its original
	Broken   bool // a write of its version failed behind it: the chain may differ in bytes never acknowledged
	Accused  bool // a reader got bytes that do not match; the chunkserver has not confirmed it
	Slow     bool // its disk is far slower than others: it is to move elsewhere
	Failing  bool // its disk has failed: it can be read at best

	Unverified bool // unclean, and perhaps from a recent image of its disk, until it has been compared
	Unfenced   bool // unclean, and may have a write that a snapshot lacks; only package health sets this
}

// Sound is neither unclean nor corrupt nor accused.
func (h Replica) Sound() bool { return !h.Unclean && !h.Corrupt && !h.Accused }

// Whole tells whether the replica has every byte that it acknowledged: it may differ
// from others in bytes that nobody has acknowledged, no more.
func (h Replica) Whole() bool { return !h.Corrupt && !h.Accused && (!h.Unclean || h.Complete) }

// Offline tells whether the replica's disk hangs, or has failed and cannot be read either.
// Chunkservers report such a disk as both slow and failing, which every release understands.
func (h Replica) Offline() bool { return h.Slow && h.Failing }

// IsCopy tells whether the replica comes from a copy of its directory, or is treated as if it did.
func (h Replica) IsCopy() bool { return h.Copied || h.Outdated || h.Unverified || h.Unfenced }

func (h Replica) digest(id proto.ChunkID) uint64 {
	flags := proto.FlagsOf(h.Unclean, h.Corrupt, h.Complete, h.Broken).OnDisk(h.Slow, h.Failing)
	if h.Unverified {
		flags |= proto.ReplicaUnverified
	}
	return proto.ReplicaDigest(id, h.Version, flags.InDoubt(h.Torn, h.Copied, h.Outdated))
}

// holds gives what n holds of a chunk; c is the chunk, or nil when it is not live.
func (r *Registry) holds(n *node, id proto.ChunkID, c *state.Chunk) Replica {
	if c != nil {
		if at := slices.Index(c.Chain, n.id); at >= 0 && r.bits(id)>>at&1 != 0 {
			return Replica{Version: c.Version}
		}
	}
	return n.strays[id]
}

// set makes n hold a replica of a chunk, or none (Version 0), and keeps the digests.
func (r *Registry) set(n *node, id proto.ChunkID, c *state.Chunk, now Replica) {
	delete(n.doubts, id)
	delete(n.claims[0], id)
	delete(n.claims[1], id)
	before := r.holds(n, id, c)
	if before == now {
		return
	}
	r.notify(c)
	r.put(n, id, c, Replica{})
	bucket := proto.BucketOf(id, Buckets)
	if before.Version != 0 {
		n.digests[bucket] -= before.digest(id)
		n.counts[bucket]--
	}
	if now.Version != 0 && r.put(n, id, c, now) {
		n.digests[bucket] += now.digest(id)
		n.counts[bucket]++
	}
}

// put stores without counting: as a bit where that says it all, else as a stray.
// It answers false when there is no room for another stray.
func (r *Registry) put(n *node, id proto.ChunkID, c *state.Chunk, now Replica) bool {
	at := -1
	if c != nil {
		at = slices.Index(c.Chain, n.id)
	}
	if at >= 0 {
		mask, marked := r.bits(id)&^(1<<at), r.marked[id.Slot()]&^(1<<at)
		if now == (Replica{Version: c.Version}) {
			mask |= 1 << at
			now = Replica{}
		} else if now.Version == c.Version && now.Sound() {
			marked |= 1 << at
		}
		r.setBits(id, mask, marked)
	}
	return r.stray(n, id, now)
}

// stray remembers what a node has beside presence; Version 0: nothing.
func (r *Registry) stray(n *node, id proto.ChunkID, now Replica) bool {
	if len(n.strays) == 0 && now.Version == 0 {
		return true
	}
	_, there := n.strays[id]
	delete(n.lengths, id)
	delete(n.corrupt, id)
	delete(n.unverified, id)
	switch {
	case now.Version == 0:
		if there {
			if delete(n.strays, id); len(n.strays) == 0 {
				n.strays = nil // an emptied map keeps its memory, and the cost of iterating over it
			}
			if r.strayed[id]--; r.strayed[id] == 0 {
				delete(r.strayed, id)
			}
		}
		return true
	case !there && len(n.strays) >= maxStrays:
		return false
	case !there:
		r.strayed[id]++
	}
	if n.strays == nil {
		n.strays = map[proto.ChunkID]Replica{}
	}
	if n.strays[id] = now; now.Corrupt || now.Accused {
		n.corrupt[id] = struct{}{}
	}
	if now.Unverified {
		n.unverified[id] = struct{}{}
		syncx.Notify(r.newlyUnverified)
	}
	return true
}

func (r *Registry) bits(id proto.ChunkID) uint8 { return r.presence.Get(id.Slot()) }

// setBits stores a chunk's presence and its marked replicas.
func (r *Registry) setBits(id proto.ChunkID, mask, marked uint8) {
	slot, before := id.Slot(), r.bits(id)
	if before|r.marked[slot] != 0 {
		r.held--
	}
	if mask|marked != 0 {
		r.held++
	}
	if marked == 0 {
		delete(r.marked, slot)
	} else {
		r.marked[slot] = marked
	}
	if before == mask {
		return
	}
	r.presence.Set(slot, mask)
}

// Held is the number of chunks of which some chunkserver, alive or not, confirmed a
// sound replica at the current version, be it on a slow, draining or failed disk.
func (r *Registry) Held() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.held
}

// Changed follows a change of a chunk's chain or version: what was confirmed at the
// version before becomes stray, and what was stray may now be what is wanted.
func (r *Registry) Changed(before, after state.Chunk) {
	r.mu.Lock()
	defer r.mu.Unlock()
	id := after.ID
	for at, member := range before.Chain {
		if n := r.nodes[member]; n != nil && r.bits(id)>>at&1 != 0 {
			r.stray(n, id, Replica{Version: before.Version})
		}
	}
	r.setBits(id, 0, 0)
	for _, member := range after.Chain {
		if n := r.nodes[member]; n != nil {
			r.put(n, id, &after, n.strays[id])
		}
	}
	r.recent.add(id)
}

// Freed follows the end of a chunk. It returns who is known to hold a replica of it that can be
// removed: from a disk that has failed nothing can. Who has one that is not known of yet tells of it soon, and
// is homeless then: of most files that were never written to nobody has any.
func (r *Registry) Freed(c state.Chunk) (holders []proto.NodeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, member := range c.Chain {
		if n := r.nodes[member]; n != nil {
			if held := r.holds(n, c.ID, &c); held.Version != 0 {
				r.set(n, c.ID, &c, Replica{})
				if r.put(n, c.ID, nil, held) { // until it is deleted
					bucket := proto.BucketOf(c.ID, Buckets)
					n.digests[bucket] += held.digest(c.ID)
					n.counts[bucket]++
				}
			}
		}
	}
	r.setBits(c.ID, 0, 0)
	for _, s := range r.straysOf(c.ID, c.Chain...) {
		if !s.Replica.Failing {
			holders = append(holders, s.Node)
		}
	}
	return holders
}

// Committed follows a first commit: the client has the word of every member of the
// chain. c is the chunk as it is now; it was assigned when since chunkservers had arrived. The
// word of one that has arrived later may be that of an earlier start, and its machine
// have lost its power since: its replica is presumed until it says so itself.
func (r *Registry) Committed(c state.Chunk, since uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.recent.add(c.ID)
	for _, member := range c.Chain {
		switch n := r.nodes[member]; {
		case n == nil || n.strays[c.ID].Version != 0:
		case n.arrival <= since:
			r.set(n, c.ID, &c, Replica{Version: c.Version})
		case n.registered() && r.holds(n, c.ID, &c).Version == 0 && len(n.claims[0]) < maxQueried:
			if n.claims[0] == nil {
				n.claims[0] = map[proto.ChunkID]struct{}{}
			}
			n.claims[0][c.ID] = struct{}{}
		}
	}
}

// claimed reports whether only a client says that n has a replica. It needs mu.
func (n *node) claimed(id proto.ChunkID) bool {
	_, newer := n.claims[0][id]
	_, older := n.claims[1][id]
	return newer || older
}

// Accuse notes that a reader got wrong bytes from a replica, and tells whether the
// replica counted as sound until now.
func (r *Registry) Accuse(c state.Chunk, id proto.NodeID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.nodes[id]
	if n == nil {
		return false
	}
	held := r.holds(n, c.ID, &c)
	if held.Version != c.Version || !held.Sound() {
		return false
	}
	held.Accused = true
	r.set(n, c.ID, &c, held)
	return true
}

// Acquit takes that back: the chunkserver has compared every block since.
func (r *Registry) Acquit(c state.Chunk, id proto.NodeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if n := r.nodes[id]; n != nil {
		held := r.holds(n, c.ID, &c)
		held.Accused = false
		r.set(n, c.ID, &c, held)
	}
}

// live looks a chunk up; nil: it is not live. It is good until the next call, and needs mu.
func (r *Registry) live(view Chunks, id proto.ChunkID) *state.Chunk {
	if view.ChunkInto(id, r.looked) {
		return r.looked
	}
	return nil
}

// Good is the number of dependable replicas of a chunk that have its version and need no resync.
func (r *Registry) Good(c state.Chunk) (count int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range c.Chain {
		if n := r.nodes[id]; n != nil {
			held := r.holds(n, c.ID, &c)
			if held.Version == c.Version && !held.Broken && dependable(n.alive && n.reachable(), held) {
				count++
			}
		}
	}
	return count
}

// Exists reports whether a live member has a sound replica of a chunk's version, dependable or not.
func (r *Registry) Exists(c state.Chunk) bool {
	return slices.ContainsFunc(r.Members(c), func(m Member) bool { return m.Good(c.Version) })
}

// Stray is a replica that is not what the log says.
type Stray struct {
	Node    proto.NodeID
	Alive   bool
	Chunk   proto.ChunkID
	Replica Replica
}

// Strays lists up to limit strays for which want answers true, in no order. want
// is called with the registry's lock held.
func (r *Registry) Strays(limit int, want func(Stray) bool) (list []Stray) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range r.ordered {
		for id, held := range n.strays {
			s := Stray{Node: n.id, Alive: n.alive, Chunk: id, Replica: held}
			if !want(s) {
				continue
			}
			if list = append(list, s); len(list) == limit {
				return list
			}
		}
	}
	return list
}

// SampleStrays lists the strays of connected chunkservers, or about limit random ones if there are more.
func (r *Registry) SampleStrays(limit int) (list []Stray) {
	r.mu.Lock()
	defer r.mu.Unlock()
	holders := slices.DeleteFunc(slices.Clone(r.ordered), func(n *node) bool { return len(n.strays) == 0 || !n.takesOrders() })
	slices.SortStableFunc(holders, func(a, b *node) int { return len(a.strays) - len(b.strays) })
	for i, n := range holders {
		until := len(list) + max(1, (limit-len(list))/(len(holders)-i))
		for id, held := range n.strays {
			if list = append(list, Stray{Node: n.id, Alive: true, Chunk: id, Replica: held}); len(list) == until {
				break
			}
		}
	}
	return list
}

// Corrupt lists the replicas on live chunkservers that are corrupt or accused.
func (r *Registry) Corrupt() (list []Stray) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range r.ordered {
		for id := range n.corrupt {
			if !n.alive {
				break
			}
			list = append(list, Stray{Node: n.id, Alive: true, Chunk: id, Replica: n.strays[id]})
		}
	}
	return list
}

// StraysOf lists those of one chunk.
func (r *Registry) StraysOf(id proto.ChunkID) (list []Stray) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.straysOf(id)
}

// straysOf needs mu. The nodes that are likely to have them are looked at first: all of a thousand take microseconds.
func (r *Registry) straysOf(id proto.ChunkID, likely ...proto.NodeID) (list []Stray) {
	all := r.strayed[id]
	if all == 0 {
		return nil
	}
	look := func(n *node) {
		if held, ok := n.strays[id]; ok {
			list = append(list, Stray{Node: n.id, Alive: n.alive, Chunk: id, Replica: held})
		}
	}
	for _, member := range likely {
		if n := r.nodes[member]; n != nil {
			look(n)
		}
	}
	if len(list) == all {
		return list
	}
	list = list[:0]
	for _, n := range r.ordered {
		look(n)
	}
	return list
}
