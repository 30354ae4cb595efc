package state

import (
	"iter"
	"math/bits"

	"github.com/distrifs/distrifs/proto"
)

// transient indexes the few records that the leader's reaper has to look at. It is derived at a
// load, no command reads it, and a frozen copy must not.
type transient struct {
	uncommitted slotSet // chunks, but no shards
	usedOrphans slotSet // all orphans that are not reserved, and perhaps some that are
}

// slotSet is a sparse bitmap. Unlike a slots.Set, it takes memory and time only for its few members.
type slotSet map[uint32]uint64

func (s slotSet) has(slot uint32) bool { return s[slot/64]>>(slot%64)&1 != 0 }

func (s *slotSet) put(slot uint32, member bool) {
	switch word, bit := (*s)[slot/64], uint64(1)<<(slot%64); {
	case member && *s == nil:
		*s = slotSet{slot / 64: bit}
	case member:
		(*s)[slot/64] = word | bit
	case word&^bit != 0:
		(*s)[slot/64] = word &^ bit
	default:
		if delete(*s, slot/64); len(*s) == 0 {
			*s = nil // an emptied map keeps its memory
		}
	}
}

// all yields the slots in no order.
func (s slotSet) all() iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		for at, word := range s {
			for ; word != 0; word &= word - 1 {
				if !yield(at*64 + uint32(bits.TrailingZeros64(word))) {
					return
				}
			}
		}
	}
}

// setAssigned records that a chunk has become uncommitted, or is so no more.
func (t *tables) setAssigned(slot uint32, assigned bool) {
	if t.transient.uncommitted.put(slot, assigned); assigned {
		t.counts.assigned++
	} else {
		t.counts.assigned--
	}
}

func (t *tables) setOrphan(slot uint32, orphan bool) {
	t.putInSet(&t.orphans, slot, orphan)
	t.transient.usedOrphans.put(slot, orphan)
}

// noteUse precedes each change of an inode, which may end its being reserved.
func (t *tables) noteUse(slot uint32) {
	if t.inodes.get(slot).nlink == unnamed && t.inSet(t.orphans, slot) {
		t.transient.usedOrphans.put(slot, true)
	}
}

// forgetReserved ends a load, which has taken all orphans for used.
func (t *tables) forgetReserved() {
	for slot := range t.transient.usedOrphans.all() {
		t.transient.usedOrphans.put(slot, !t.isReserved(slot))
	}
}

// Transients are the uncommitted chunks and the orphans.
type Transients struct{ t *tables }

// TransientsOf returns a view that follows the state, and needs the same lock.
func TransientsOf(s *State) Transients { return Transients{&s.tables} }

// Uncommitted lists up to limit uncommitted chunks, without shards. Which ones is random.
func (v Transients) Uncommitted(limit int) (ids []proto.ChunkID) {
	for slot := range v.t.transient.uncommitted.all() {
		if ids = append(ids, v.t.chunkID(slot)); len(ids) == limit {
			break
		}
	}
	return ids
}

// EachUsedOrphan is EachOrphan in random order, and without most of the reserved inodes.
func (v Transients) EachUsedOrphan(fn func(proto.InodeID) bool) {
	for slot := range v.t.transient.usedOrphans.all() {
		if !fn(v.t.inodeID(slot)) {
			return
		}
	}
}

// OrphansFrom lists up to limit orphans from a slot on, and returns the slot to continue at, or 0.
func (v Transients) OrphansFrom(from uint32, limit int) (ids []proto.InodeID, next uint32) {
	v.t.inodeTrie().walk(v.t.orphans, uint64(from), func(slot uint32) bool {
		if len(ids) == limit {
			next = slot
			return false
		}
		ids = append(ids, v.t.inodeID(slot))
		return true
	})
	return ids, next
}

// IsOrphan reports whether EachOrphan would list an inode.
func (v Transients) IsOrphan(ino proto.InodeID) bool {
	slot := ino.Slot()
	return v.t.inSet(v.t.orphans, slot) && v.t.inodeID(slot) == ino
}

// audit compares the indexes with the tables.
func (v Transients) audit(fail failFunc) {
	for slot := uint32(1); slot < v.t.chunks.length; slot++ {
		c := v.t.chunks.get(slot)
		if want := c.live() && !c.committed() && !c.shard(); v.t.transient.uncommitted.has(slot) != want {
			fail("the index of uncommitted chunks is wrong about slot %d", slot)
		}
	}
	for slot := uint32(1); slot < v.t.inodes.length; slot++ {
		if orphan := v.t.inSet(v.t.orphans, slot); v.t.transient.usedOrphans.has(slot) != orphan && !(orphan && v.t.isReserved(slot)) {
			fail("the index of used orphans is wrong about slot %d", slot)
		}
	}
}
