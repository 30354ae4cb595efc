package state

import (
	"slices"
	"time"

	"github.com/distrifs/distrifs/proto"
)

// TrashLoss measures the entries below a directory that would go if it had a setting: those that a
// shorter time ends within the horizon, and then those beyond Max.
func (sn *Snapshot) TrashLoss(dir proto.InodeID, setting TrashSetting, ages Ages, horizon time.Duration) (names, bytes uint64) {
	v := sn.trashView(TrashQuery{Top: dir})
	if v == nil {
		return 0, 0
	}
	volume := sn.volume(dir.Slot())
	isNew := sn.volumes.info(volume).Root != dir
	size := func(r *trashRecord) uint64 {
		if v.nlink(r.slot) > 0 || !v.trash.isLastOfInode(r) {
			return 0
		}
		return v.chargedBytes(r.slot)
	}
	var staying []ref
	var left uint64
	for entry := range v.trash.entries(0, v.selectsQueue) {
		r := v.trash.record(entry)
		if v.directoryOf(&r) == nil {
			continue
		}
		present, _ := v.trash.setting(r.volume)
		live, of := v.trash.setting(v.volumes.innermostLive(r.volume)) // see overrule
		if isNew || !v.volumes.encloses(volume, r.volume) {            // see adopt
			live = present
		}
		if v.volumes.encloses(of, volume) && setting.Keep < min(present.Keep, live.Keep) && ages.ofTrash(&r) >= setting.Keep-horizon {
			names, bytes = names+1, bytes+size(&r)
		} else {
			staying, left = append(staying, entry), left+size(&r)
		}
	}
	if setting.Max > 0 && left > setting.Max {
		for r := range sn.fairOrder(slices.Values(staying), size) {
			if names, bytes, left = names+1, bytes+size(r), left-size(r); left <= setting.Max {
				break
			}
		}
	}
	return names, bytes
}

// ShortestTrashKeep returns the shortest time for which a volume, or one in it, keeps removed
// files.
func (s *State) ShortestTrashKeep(volume uint32) time.Duration {
	shortest, _ := s.trash.setting(volume)
	for id, setting := range s.trash.settings {
		if s.volumes.isLive(id) && s.volumes.encloses(volume, id) {
			shortest.Keep = min(shortest.Keep, setting.Keep)
		}
	}
	return shortest.Keep
}

// Reach says what a user can get to from a directory, by searching live directories and those in
// the trash. It is valid only until the state changes.
type Reach struct{ view *trashView }

// ReachFrom returns the Reach of a user.
func (s *State) ReachFrom(top proto.InodeID, cred Cred) Reach {
	slot, kind := s.dirSlot(top, &cred)
	if kind != proto.OK {
		return Reach{}
	}
	q := TrashQuery{Top: top, Cred: cred, knowsNames: true}
	return Reach{&trashView{&s.tables, q, map[uint32]*trashDir{slot: {slot: slot}}}}
}

// Directory reports whether the user can get into a live directory.
func (r Reach) Directory(dir proto.InodeID) bool {
	if r.view == nil {
		return false
	}
	slot, kind := r.view.dirSlot(dir, &Cred{})
	return kind == proto.OK && r.view.reach(slot) != nil
}

// Entry reports whether a trash entry exists and the user can get into its directory, and whether the
// way there from below the top leads through one of some directories.
func (r Reach) Entry(id TrashID, through map[proto.InodeID]bool) (reached, passes bool) {
	if r.view == nil {
		return false, false
	}
	entry := r.view.trash.find(id)
	if entry == 0 {
		return false, false
	}
	record := r.view.trash.record(entry)
	dir := r.view.directoryOf(&record)
	for at := dir; len(through) > 0 && at != nil && at.parent != nil && !passes; at = at.parent {
		passes = at.slot != 0 && through[r.view.inodeID(at.slot)]
	}
	return dir != nil, passes
}
