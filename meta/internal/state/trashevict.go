package state

import "github.com/distrifs/distrifs/proto"

// Eviction asks the trash for space.
type Eviction struct {
	Volume uint32 // only what counts in this one
	Need   uint64 // nothing goes unless the trash can free so many bytes
	Take   uint64 // how many bytes to free now, which may be more or less than Need
	// Gain values a chunk that would leave the disks. It has so many bytes of data, and each holder
	// stores 1/parts of them. If Gain is nil, bytes count as in the total quota of Volume.
	Gain func(holders []proto.NodeID, bytes, parts uint64) uint64
}

// evictionPlan chooses files. Reflinked copies go together or not at all, because their chunk is
// freed only with the last.
type evictionPlan struct {
	retention
	Eviction
	chosen  map[uint32]bool     // by the slot of each visited file
	sharers map[uint32][]uint32 // by chunk: the visited files, once for each reference
	freed   uint64
	ids     []TrashID
}

// PlanEviction returns the entries to drop: those of the volumes that keep the most, each in fair
// order, without those that would free nothing. It may visit the whole trash.
func PlanEviction(sn *Snapshot, e Eviction) []TrashID {
	t := &sn.trash
	p := evictionPlan{retention: retention{&sn.tables}, Eviction: e, chosen: map[uint32]bool{}, sharers: map[uint32][]uint32{}}
	size := func(r *trashRecord) uint64 {
		if !t.isKept(r.slot) || !t.isLastOfInode(r) {
			return 0
		}
		return p.quotaFreedWith(r.slot, e.Volume)
	}
	for _, volume := range t.byWeight(e.Volume, func(q trashQueue) uint64 { return q.kept.Bytes + q.entries }) {
		for r := range sn.fairOrder(t.queue(volume), size) {
			if p.visit(r.slot); p.freed >= max(e.Need, e.Take) {
				return p.ids
			}
		}
	}
	if p.freed < e.Need {
		return nil
	}
	return p.ids
}

func (p *evictionPlan) visit(slot uint32) {
	_, visited := p.chosen[slot]
	if visited || !p.trash.isKept(slot) || !p.volumes.encloses(p.Volume, p.volume(slot)) {
		return
	}
	p.chosen[slot] = false
	if p.Gain == nil {
		p.choose(p.quotaFreedWith(slot, p.Volume), slot)
		return
	}
	p.data(slot).each(func(chunk uint32, _, bytes uint64) {
		files := append(p.sharers[chunk], slot)
		if len(files) < int(p.chunks.get(chunk).references()) {
			p.sharers[chunk] = files
			return
		}
		delete(p.sharers, chunk)
		holders, parts := p.holders(chunk)
		p.choose(p.Gain(holders, bytes, parts), files...)
	})
}

// choose counts what some files free together, and lists all their entries until Take is reached.
func (p *evictionPlan) choose(gain uint64, files ...uint32) {
	for _, slot := range files {
		if gain == 0 || p.freed >= p.Take || p.chosen[slot] {
			continue
		}
		p.chosen[slot] = true
		p.trash.inodeTrie().walk(p.trash.byInode, trashKey(slot, 0), func(entry uint32) bool {
			r := p.trash.record(entry)
			if r.slot == slot {
				p.ids = append(p.ids, p.trash.idOf(&r))
			}
			return r.slot == slot
		})
	}
	p.freed += gain
}
