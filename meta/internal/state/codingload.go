package state

import "github.com/distrifs/distrifs/proto"

// In a checkpoint, a shard is form 5 in the section of chunks: u32 version, list of one u32 (chain).
// Forms 6 to 8 are like form 3, for a shared chunk that is too small to be coded, sealed, or both.
// A coded chunk has an empty chain. The section "coding" has, in order of slots:
//
//	u32 slot of a shared chunk, layout (codingops.go), u32 version encoded, u32 length,
//	then for each shard: u32 slot, u64 checksum

func (w *checkpointWriter) coding(t *tables) {
	w.begin(sectionCoding)
	t.groupTrie().walk(t.groups, 0, func(group ref) bool {
		slot := uint32((*groupKeys)(t).key(group) >> indexShift)
		c := t.coding(slot)
		w.u32(slot)
		w.put = writing(w.put).layout(&c.Layout).data
		w.u32(uint32(c.Version))
		w.u32(uint32(c.Length))
		for _, s := range c.Shards {
			w.u32(s.ID.Slot())
			w.u64(s.Checksum)
		}
		w.next()
		return true
	})
}

// checkStoredChain is checkChain for a record of a checkpoint. afterCoding checks that a chunk
// without a chain has shards.
func (l *loader) checkStoredChain(r *chunkRecord) bool {
	switch {
	case r.form == formShard:
		return len(r.chain) == 1 && l.knownNodes(r.chain...) && proto.Version(r.version).OfShard()
	case r.form == formShared && len(r.chain) == 0:
		return true
	}
	return l.checkChain(r.chain) == proto.OK
}

func (l *loader) loadGroup() {
	slot := l.u32()
	c := &Coding{Layout: loadValue(l, codec.layout), Version: proto.Version(l.u32()), Length: uint64(l.u32())}
	l.inOrder(slot, false)
	l.check(c.valid() && slot < l.chunks.length, "a group of shards out of range")
	if l.bad || l.err != nil {
		return
	}
	chunk := l.chunks.get(slot)
	coded := chunk.chainless()
	l.check(chunk.shared() && !chunk.shard(), "shards of a chunk that is not shared")
	l.check(c.Version != 0 && c.Version <= proto.Version(chunk.version) && c.Length <= l.config.ChunkSize, "a group of shards out of range")
	l.check(!coded || c.Version < proto.Version(chunk.version), "a coded chunk at the version that was encoded")
	for range c.Layout.Shards() {
		shard, checksum := l.u32(), l.u64()
		unlisted := shard != 0 && shard < l.chunks.length && l.chunks.get(shard).shard() && l.chunks.get(shard).indexLow == 0
		if l.check(unlisted, "a group lists a shard twice, or a chunk that is not one"); l.err != nil {
			return
		}
		l.chunks.mut(shard).indexLow = slot
		c.Shards = append(c.Shards, Shard{ID: l.chunkID(shard), Checksum: checksum})
	}
	if l.putGroup(slot, c); coded {
		l.markCoded(c)
	}
}

func (l *loader) afterCoding() {
	l.check(l.shardsRead == l.counts.shards, "a shard of no chunk")
	l.check(l.codedRead == l.counts.coded, "a chunk with neither a chain nor shards")
}
