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

func (t *tables) trashID(r *trashRecord) TrashID { return TrashID{t.inodeID(r.slot), r.sequence} }

// dropList collects the entries of a DropTrash. It passes over a directory while other entries that
// were in it remain, because their paths lead through it.
type dropList struct {
	*tables
	ids      []TrashID
	children map[proto.InodeID]uint32 // counts ids by directory
}

func (t *tables) newDropList() *dropList {
	return &dropList{tables: t, children: map[proto.InodeID]uint32{}}
}

func (d *dropList) add(r *trashRecord) {
	if id := d.trashID(r); d.trash.children[id.Inode] == d.children[id.Inode] {
		d.ids = append(d.ids, id)
		d.children[r.parent]++
	}
}

// DroppableTrash returns those of some entries, oldest first, that exist and that no other needs.
func (s *State) DroppableTrash(ids []TrashID) []TrashID {
	list := s.newDropList()
	for _, id := range ids {
		if entry := s.findTrashEntry(id); entry != 0 {
			r := s.trashRecord(entry)
			list.add(&r)
		}
	}
	return list.ids
}

// DueTrash returns entries that have expired or exceed a limit.
func (s *State) DueTrash(now time.Time) []TrashID {
	switch entries, _ := s.TrashUsage(0); {
	case entries == 0:
		return nil
	case entries > MaxTrashEntries:
		return s.OldestTrash(0, entries-MaxTrashEntries, 0)
	case !s.room(0):
		return s.OldestTrash(0, entries, 0)
	}
	if expired := s.expiredTrash(now); len(expired) > 0 {
		return expired
	}
	return s.excessTrash()
}

// expiredTrash returns entries that are older than their volume keeps them.
func (s *State) expiredTrash(now time.Time) []TrashID {
	expired := s.newDropList()
	for volume, q := range s.trash.queues {
		setting, _ := s.trashSetting(volume)
		postdated := 0
		s.trashQueueTrie().walk(q.root, 0, func(entry uint32) bool {
			r := s.trashRecord(entry)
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

// excessTrash returns the oldest entries of a volume whose trash exceeds its Max.
func (s *State) excessTrash() []TrashID {
	bytes := map[uint32]uint64{} // of the volumes with a limit
	for volume, q := range s.trash.queues {
		for id := range s.volumeAndOuter(volume) {
			if s.trash.settings[id].Max > 0 {
				bytes[id] += q.kept.Bytes
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(bytes)) {
		if limit := s.trash.settings[id].Max; bytes[id] > limit {
			return s.OldestTrash(id, 0, bytes[id]-limit)
		}
	}
	return nil
}

// OldestTrash returns the oldest entries of a volume and those nested in it, until it has so many
// entries and their inodes occupy so many bytes. With several entries, an inode is freed only by
// the last, so the caller asks again until it is satisfied.
func (s *State) OldestTrash(volume uint32, entries, bytes uint64) []TrashID {
	oldest := s.newDropList()
	var freed uint64
	for entry := range s.trashEntries(0, func(id uint32) bool { return s.encloses(volume, id) }) {
		if n := len(oldest.ids); n == MaxTrashBatch || uint64(n) >= entries && freed >= bytes {
			break
		}
		r := s.trashRecord(entry)
		if oldest.add(&r); s.isKept(r.slot) {
			freed += s.chargedBytes(r.slot)
		}
	}
	return oldest.ids
}
