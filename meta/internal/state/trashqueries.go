package state

import (
	"cmp"

	"github.com/distrifs/distrifs/proto"
)

// Trash answers the questions that the leader's background work has about the trash.
type Trash struct{ s *State }

// TrashOf returns a view that is valid until the state changes.
func TrashOf(s *State) Trash { return Trash{s} }

// Kept reports whether only the trash keeps an inode, and when that last changed.
func (v Trash) Kept(ino proto.InodeID) (ctime Time, kept bool) {
	slot, ok := v.s.trash.inodeOrKept(ino)
	if !ok || !v.s.trash.isKept(slot) {
		return Time{}, false
	}
	return v.s.times(slot).ctime, true
}

// AwaitsData reports whether an orphan is bound for the trash, but would arrive empty because its
// only chunk is announced and not yet committed.
func (v Trash) AwaitsData(ino proto.InodeID) bool {
	last, growing := v.s.Growing(ino)
	return growing && !last.Committed && v.s.trash.entryOf(ino.Slot()) != 0
}

// Oversized returns an entry of each orphan that a Reap will free because it alone exceeds a Max.
func (v Trash) Oversized(orphans []proto.InodeID) (ids []TrashID) {
	t := &v.s.trash
	for _, ino := range orphans {
		if slot, ok := v.s.inode(ino); ok && t.entryOf(slot) != 0 && t.exceeds(slot) {
			r := t.record(t.entryOf(slot))
			ids = append(ids, t.idOf(&r))
		}
	}
	return ids
}

// Sizes adds up the data and attributes of some entries by the path of their volume.
func (v Trash) Sizes(ids []TrashID) map[string]uint64 {
	s, sizes, counted := v.s, map[string]uint64{}, map[uint32]bool{}
	for _, id := range ids {
		entry := s.trash.find(id)
		if entry == 0 || counted[id.Inode.Slot()] {
			continue
		}
		r := s.trash.record(entry)
		path, _ := s.PathBelow(proto.RootInode, s.volumes.info(s.volumes.innermostLive(r.volume)).Root)
		c := s.chargeOf(r.slot)
		sizes[cmp.Or(path, "/")] += c.Bytes + c.retained.Xattrs + c.retained.Trash
		counted[r.slot] = true
	}
	return sizes
}

// Heirs lists the volumes that would lose their trash setting with the volume directly around them.
func (v Trash) Heirs(volume uint32) (heirs []uint32) {
	for nested := range v.s.Volumes(1) {
		if _, of := v.s.trash.setting(nested.ID); nested.Parent == volume && of == volume {
			heirs = append(heirs, nested.ID)
		}
	}
	return heirs
}
