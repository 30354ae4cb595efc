package state

import "github.com/distrifs/distrifs/proto"

// The leader's background work follows changes and does not scan the chunk table. This file tells it
// what has changed, and describes many chunks at little cost. None of it affects Apply's results.

// chunkTable is the slab of chunks. It reports every record that is about to change.
type chunkTable struct {
	slab[chunk, *chunk]
	watch func(slot uint32) // may be nil
}

func (t *chunkTable) mut(slot uint32) *chunk {
	t.touch(slot)
	return t.slab.mut(slot)
}

// touch reports a slot. A shard also changes the chunk that it belongs to.
func (t *chunkTable) touch(slot uint32) {
	if t.watch == nil {
		return
	}
	t.watch(slot)
	if c := t.get(slot); c.shard() {
		t.watch(c.indexLow)
	}
}

// touchChunks reports the chunks of a file between two indexes, for a change that they inherit.
func (t *tables) touchChunks(file uint32, first, last uint64) {
	n := t.inodes.get(file)
	if t.chunks.watch == nil || n.kind() != typeFile {
		return
	}
	for at := t.chunkFrom(n.content, first); at != 0; at = t.chunkFrom(n.content, t.chunks.get(at).index()+1) {
		switch c := t.chunks.get(at); {
		case c.index() > last:
			return
		case !c.reference():
			t.chunks.touch(at)
		case c.clone() != 0:
			t.chunks.touch(c.clone())
		}
	}
}

// Outlines is the chunk table as background work sees it.
type Outlines struct{ t *tables }

// OutlinesOf returns a view that follows the state, and needs the same lock.
func OutlinesOf(s *State) Outlines { return Outlines{&s.tables} }

// Watch has Apply call fn with the slot of each chunk whose Outline or shards it changes, or
// that comes to want shards. fn may get other slots too. nil ends that.
func (v Outlines) Watch(fn func(slot uint32)) { v.t.chunks.watch = fn }

// Slots is above the slot of every chunk.
func (v Outlines) Slots() uint32 { return v.t.chunks.length }

// Gap returns a run of slots that hold nothing and need no visit. It is empty except in tests.
func (v Outlines) Gap() (first, count uint32) { return v.t.chunks.gap.first, v.t.chunks.gap.count }

// Outline is what the table itself says of a chunk.
type Outline struct {
	ID        proto.ChunkID
	Version   proto.Version
	Policy    uint32 // see PolicyByNumber; set by AddPolicies
	Committed bool
	IsShard   bool
	Changed   bool
	// MayHaveShards is false only if Chunk.Coding is nil.
	MayHaveShards bool

	length uint8
	chain  [MaxChain]uint16
}

// Members returns the length of the chain.
func (o *Outline) Members() int { return int(o.length) }

// Member returns one chunkserver of the chain.
func (o *Outline) Member(i int) proto.NodeID { return proto.NodeID(o.chain[i]) }

// AppendChain appends all of them.
func (o *Outline) AppendChain(dst []proto.NodeID) []proto.NodeID {
	for _, node := range o.chain[:o.length] {
		dst = append(dst, proto.NodeID(node))
	}
	return dst
}

// Append appends the live chunks and shards in count slots from a slot on.
func (v Outlines) Append(dst []Outline, from, count uint32) []Outline {
	for slot, end := max(from, 1), min(from+count, v.t.chunks.length); slot < end; slot = v.t.chunks.next(slot) {
		c := v.t.chunks.get(slot)
		if !c.live() || c.reference() {
			continue
		}
		dst = append(dst, Outline{})
		o := &dst[len(dst)-1]
		o.ID, o.Version = proto.ChunkID(proto.MakeID(slot, c.generation)), proto.Version(c.version)
		o.Committed, o.IsShard, o.MayHaveShards = c.committed(), c.shard(), c.shared() && v.t.groups != 0
		_, o.Changed = v.t.changed.of(slot)
		if c.word&chunkLong == 0 {
			o.length, o.chain[0], o.chain[1], o.chain[2] = uint8(c.word&chunkLength>>12), c.chain[0], c.chain[1], c.chain[2]
			continue
		}
		var room [MaxChain]proto.NodeID
		for i, node := range v.t.appendChain(room[:0], c) {
			o.length, o.chain[i] = uint8(i+1), uint16(node)
		}
	}
	return dst
}

// AddPolicies completes outlines, except those of shards. That may take a visit to each file.
func (v Outlines) AddPolicies(outlines []Outline) {
	if len(v.t.policies) == 0 {
		return
	}
	for i := range outlines {
		if o := &outlines[i]; !o.IsShard {
			o.Policy = v.t.chunkPolicyNumber(v.t.chunks.get(o.ID.Slot()))
		}
	}
}
