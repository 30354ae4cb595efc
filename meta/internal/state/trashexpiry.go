package state

import (
	"cmp"
	"iter"
	"maps"
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// These methods choose the entries for a DropTrash.

// maxPostdated bounds the entries from the future that the search for expired ones passes in a
// queue. Clients date their write-back, and one with a wrong clock must not hold up the others.
const maxPostdated = 1 << 12

func (t *trashTable) idOf(r *trashRecord) TrashID { return TrashID{t.host.inodeID(r.slot), r.sequence} }

// dropList collects the entries of a DropTrash. It passes over a directory while other entries that
// were in it remain, because their paths lead through it.
type dropList struct {
	trash    *trashTable
	ids      []TrashID
	children map[proto.InodeID]uint32 // counts ids by directory
}

func (t *trashTable) newDropList() *dropList {
	return &dropList{trash: t, children: map[proto.InodeID]uint32{}}
}

func (d *dropList) add(r *trashRecord) {
	if id := d.trash.idOf(r); d.trash.children[id.Inode] == d.children[id.Inode] {
		d.ids = append(d.ids, id)
		d.children[r.parent]++
	}
}

// DroppableTrash returns those of some entries, oldest first, that exist and that no other needs.
func (s *State) DroppableTrash(ids []TrashID) []TrashID { return s.trash.droppable(ids) }

func (t *trashTable) droppable(ids []TrashID) []TrashID {
	list := t.newDropList()
	for _, id := range ids {
		if entry := t.find(id); entry != 0 {
			r := t.record(entry)
			list.add(&r)
		}
	}
	return list.ids
}

// Expired returns up to MaxTrashBatch entries that are older than their volume keeps them.
func (v Trash) Expired(ages Ages) []TrashID { return v.s.trash.expired(ages) }

func (t *trashTable) expired(ages Ages) []TrashID {
	expired := t.newDropList()
	for volume, q := range t.queues {
		setting, _ := t.setting(volume)
		postdated := 0
		t.queueTrie().walk(q.root, 0, func(entry uint32) bool {
			r := t.record(entry)
			switch {
			case len(expired.ids) == MaxTrashBatch:
				return false
			case ages.ofTrash(&r) >= setting.Keep:
				expired.add(&r)
				return true
			default:
				postdated++
				return ages.isPostdated(&r) && postdated < maxPostdated
			}
		})
	}
	return expired.ids
}

// Overflow is what a volume's trash has beyond a limit: either entries or bytes.
type Overflow struct {
	Volume         uint32
	Entries, Bytes uint64
	Why            string // empty: the trash is within its limits
}

// Overflow returns the first limit that the trash exceeds. It visits no entry.
func (v Trash) Overflow() Overflow { return v.s.trash.overflow() }

func (t *trashTable) overflow() Overflow {
	switch entries, _ := t.usage(0); {
	case entries == 0:
		return Overflow{}
	case entries > MaxTrashEntries:
		return Overflow{Entries: entries - MaxTrashEntries, Why: "the cluster's trash has too many entries"}
	case !t.host.room(0): // nothing says how many entries would make room
		return Overflow{Entries: max(entries/100, MaxTrashBatch), Why: "the master's tables are full"}
	}
	bytes := map[uint32]uint64{} // of the volumes with a limit
	for volume, q := range t.queues {
		for id := range t.volumes.outward(volume) {
			if t.settings[id].Max > 0 {
				bytes[id] += q.kept.Bytes
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(bytes)) {
		if limit := t.settings[id].Max; bytes[id] > limit {
			return Overflow{Volume: id, Bytes: bytes[id] - limit, Why: "it exceeds its --max"}
		}
	}
	return Overflow{}
}

// PlanOverflow returns the overflow, and the entries to drop for it in fair order. It visits the
// whole trash of that volume.
func PlanOverflow(sn *Snapshot) (o Overflow, ids []TrashID) {
	if o = sn.trash.overflow(); o.Why == "" {
		return o, nil
	}
	return o, planOverflow(sn, o)
}

func planOverflow(sn *Snapshot, o Overflow) []TrashID {
	t, all := sn.trash, sn.trash.entries(0, sn.trash.within(o.Volume))
	t.children = map[proto.InodeID]uint32{} // a frozen copy lacks them
	for entry := range all {
		t.children[t.record(entry).parent]++
	}
	list := t.newDropList()
	if o.Entries > 0 {
		for _, volume := range t.byWeight(o.Volume, func(q trashQueue) uint64 { return q.entries }) {
			for r := range sn.fairOrder(t.queue(volume), func(*trashRecord) uint64 { return 1 }) {
				if list.add(r); uint64(len(list.ids)) == o.Entries {
					return list.ids
				}
			}
		}
		return list.ids
	}
	size := func(r *trashRecord) uint64 {
		if !t.isKept(r.slot) || !t.isLastOfInode(r) {
			return 0
		}
		return sn.chargedBytes(r.slot)
	}
	var freed uint64
	for r := range sn.fairOrder(all, size) {
		list.add(r)
		if freed += size(r); freed >= o.Bytes {
			break
		}
	}
	return list.ids
}

func (t *trashTable) within(volume uint32) func(uint32) bool {
	return func(id uint32) bool { return t.volumes.encloses(volume, id) }
}

// queue yields the entries of one volume, oldest first.
func (t *trashTable) queue(volume uint32) iter.Seq[ref] {
	return func(yield func(ref) bool) { t.queueTrie().walk(t.queues[volume].root, 0, yield) }
}

// byWeight orders the queues in a volume, the heaviest first. It compares whole volumes before those
// nested in them, so that nobody gains by spreading removals over many.
func (t *trashTable) byWeight(top uint32, weight func(trashQueue) uint64) (order []uint32) {
	total, nested := map[uint32]uint64{}, map[uint32][]uint32{}
	for volume, q := range t.queues {
		if weight(q) == 0 || !t.volumes.encloses(top, volume) {
			continue
		}
		nested[volume] = append(nested[volume], volume) // stands for its own queue
		for id := range t.volumes.outward(volume) {
			isNew := total[id] == 0
			if total[id] += weight(q); id == top {
				break
			} else if parent := t.volumes.info(id).Parent; isNew {
				nested[parent] = append(nested[parent], id)
			}
		}
	}
	var visit func(uint32)
	visit = func(volume uint32) {
		total[volume] = weight(t.queues[volume])
		slices.SortFunc(nested[volume], func(a, b uint32) int { return cmp.Or(cmp.Compare(total[b], total[a]), cmp.Compare(a, b)) })
		for _, id := range nested[volume] {
			if id == volume {
				order = append(order, id)
			} else {
				visit(id)
			}
		}
	}
	visit(top)
	return order
}
