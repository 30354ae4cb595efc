package state

import (
	"maps"
	"slices"
	"time"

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

// DueTrash returns entries that have expired or exceed a limit.
func (s *State) DueTrash(now time.Time) []TrashID { return s.trash.due(now) }

func (t *trashTable) due(now time.Time) []TrashID {
	switch entries, _ := t.usage(0); {
	case entries == 0:
		return nil
	case entries > MaxTrashEntries:
		return t.oldest(0, entries-MaxTrashEntries, 0)
	case !t.host.room(0):
		return t.oldest(0, entries, 0)
	}
	if expired := t.expired(now); len(expired) > 0 {
		return expired
	}
	return t.excess()
}

// expired returns entries that are older than their volume keeps them.
func (t *trashTable) expired(now time.Time) []TrashID {
	expired := t.newDropList()
	for volume, q := range t.queues {
		setting, _ := t.setting(volume)
		postdated := 0
		t.queueTrie().walk(q.root, 0, func(entry uint32) bool {
			r := t.record(entry)
			at := r.at.time()
			switch age := now.Sub(time.Unix(at.Sec, int64(at.Nsec))); {
			case len(expired.ids) == MaxTrashBatch:
				return false
			case age >= setting.Keep || setting.Keep == 0:
				expired.add(&r)
				return true
			default:
				postdated++
				return age < 0 && postdated < maxPostdated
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
			return t.oldest(id, 0, bytes[id]-limit)
		}
	}
	return nil
}

// OldestTrash returns the oldest entries of a volume and those nested in it, until it has so many
// entries and their inodes occupy so many bytes. With several entries, an inode is freed only by
// the last, so the caller asks again until it is satisfied.
func (s *State) OldestTrash(volume uint32, entries, bytes uint64) []TrashID {
	return s.trash.oldest(volume, entries, bytes)
}

func (t *trashTable) oldest(volume uint32, entries, bytes uint64) []TrashID {
	oldest := t.newDropList()
	var freed uint64
	for entry := range t.entries(0, func(id uint32) bool { return t.volumes.encloses(volume, id) }) {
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
