package state

import (
	"cmp"
	"maps"
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// These methods choose the entries for a DropTrash. Each returns at most MaxTrashBatch.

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

// Due returns entries that have expired or exceed a limit. For the latter, it says why they go early.
func (v Trash) Due(ages Ages) (ids []TrashID, whyEarly string) {
	t := &v.s.trash
	switch entries, _ := t.usage(0); {
	case entries == 0:
		return nil, ""
	case entries > MaxTrashEntries:
		return t.surplus(entries - MaxTrashEntries), "the cluster's trash has too many entries"
	case !t.host.room(0):
		return t.surplus(entries), "the master's tables are full"
	}
	if expired := t.expired(ages); len(expired) > 0 {
		return expired, ""
	}
	return t.excess(), "it exceeds its --max"
}

// expired returns entries that are older than their volume keeps them.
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

// excess returns the oldest entries of a volume whose trash exceeds its Max.
func (t *trashTable) excess() []TrashID {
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
			return t.oldest(t.within(id), 0, bytes[id]-limit)
		}
	}
	return nil
}

func (t *trashTable) within(volume uint32) func(uint32) bool {
	return func(id uint32) bool { return t.volumes.encloses(volume, id) }
}

func only(volume uint32) func(uint32) bool { return func(id uint32) bool { return id == volume } }

// oldest returns the oldest entries of some queues, until it has so many entries and their inodes
// occupy so many bytes. With several entries, an inode is freed only by the last, so the caller asks
// again until it is satisfied.
func (t *trashTable) oldest(queues func(volume uint32) bool, entries, bytes uint64) []TrashID {
	oldest := t.newDropList()
	var freed uint64
	for entry := range t.entries(0, queues) {
		if n := len(oldest.ids); n == MaxTrashBatch || uint64(n) >= entries && freed >= bytes {
			break
		}
		r := t.record(entry)
		if oldest.add(&r); t.isKept(r.slot) {
			freed += t.host.chargedBytes(r.slot)
		}
	}
	return oldest.ids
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

// surplus returns up to so many entries of the volume that has the most.
func (t *trashTable) surplus(entries uint64) []TrashID {
	most := t.byWeight(0, func(q trashQueue) uint64 { return q.entries })
	if ids := t.oldest(only(most[0]), entries, 0); len(ids) > 0 {
		return ids
	}
	return t.oldest(t.within(0), entries, 0) // the entries of other volumes lead through its own
}
