package state

import (
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// OpDissolveVolume is the op code of DissolveVolume.
const OpDissolveVolume Op = 160

// DissolveVolume makes the root of a volume a plain directory of the volume around it. The volume
// ends as if it had been removed: it loses its quotas and schedules, and keeps its trash and what
// the snapshots around it have preserved. From feature level 16 on, the nested volumes that follow
// its trash setting get a copy of it. NotFound: it has ended. Busy: see Indissoluble. TooBig:
// the tree has more than MaxVolumeInodes names.
type DissolveVolume struct{ Volume uint32 }

func (*DissolveVolume) Op() Op                     { return OpDissolveVolume }
func (c *DissolveVolume) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *DissolveVolume) fields(f codec) codec     { return f.u32(&c.Volume) }

func (c *DissolveVolume) effects() Effects {
	return Effects{ChangesQuotas: true, QuotaVolume: c.Volume}
}

func (c *DissolveVolume) apply(s *State) Result {
	switch {
	case c.Volume == 0:
		return Result{Kind: proto.Invalid}
	case !s.volumes.isLive(c.Volume):
		return Result{Kind: proto.NotFound}
	case s.Indissoluble(c.Volume) != NoObstacle:
		return Result{Kind: proto.Busy}
	}
	v, names := s.volumes.info(c.Volume), 0
	members := []uint32{v.Root.Slot()}
	var nested []uint32
	s.walkVolume(members[0], func(_, slot uint32, _ []byte) (enter, more bool) {
		if enter = s.volume(slot) == v.ID; enter {
			members = append(members, slot)
		} else {
			nested = append(nested, s.volume(slot))
		}
		names++
		return enter, names <= s.limits.volumeInodes
	})
	if names > s.limits.volumeInodes {
		return Result{Kind: proto.TooBig}
	}
	// An open file without a name may get one, and counts in the quotas of its directory.
	s.inodeTrie().walk(s.orphans, 0, func(slot uint32) bool {
		if s.volume(slot) == v.ID && s.trash.entryOf(slot) == 0 {
			members = append(members, slot)
		}
		return true
	})
	for _, slot := range members {
		s.openUnseen(slot).putVolume(v.Parent)
	}
	if s.level >= 16 {
		setting, _ := s.trash.setting(v.ID)
		s.trash.set(setting, TrashOf(s).Heirs(v.ID)...)
	}
	for _, id := range nested {
		s.usage.unnest(v.ID, id)
		s.volumes.mut(id).parent = v.Parent
	}
	s.removeVolume(v.ID)
	return Result{Inode: v.Root, Attr: s.attr(v.Root.Slot())}
}

// Obstacle is something that needs a volume's boundary.
type Obstacle uint8

// The obstacles.
const (
	NoObstacle       Obstacle = iota
	InMirror                  // it is an end of a mirror, or inside a target
	Locked                    // a restore runs in it or around it
	HasSnapshots              // pending or ready ones
	SnapshotsClosed           // the snapshots around it would be open to users
	FreeingSnapshots          // deleted ones
)

// Indissoluble says why a volume cannot be dissolved.
func (s *State) Indissoluble(volume uint32) Obstacle {
	closed, _ := s.SnapshotAccess(volume)
	switch {
	case s.TargetAround(volume) != nil, s.mirrors.has(volume):
		return InMirror
	case s.VolumeLockedAgainst(volume, 0):
		return Locked
	case s.HasSnapshots(volume):
		return HasSnapshots
	case closed:
		return SnapshotsClosed
	case slices.ContainsFunc(s.Snapshots(), func(info *SnapshotInfo) bool { return info.Volume == volume }):
		return FreeingSnapshots
	}
	return NoObstacle
}
