package state

import (
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// A volume's lock makes it read-only for all sessions but one, until that session ends. The master
// enforces it when it admits requests.
//
// Section 42 of a checkpoint has the payloads of the present locks, oldest first.
const (
	OpSetVolumeLock Op = 102

	sectionVolumeLocks uint8 = 42
)

// MaxVolumeLocks bounds the locks of a cluster.
const MaxVolumeLocks = 256

// SetVolumeLock takes or releases a lock, and may be repeated. Busy: see LockConflict. NotFound: the
// volume is gone. NoSpace: there are too many.
type SetVolumeLock struct {
	Volume  uint32
	Session proto.SessionID
	Locked  bool
}

func (*SetVolumeLock) Op() Op                     { return OpSetVolumeLock }
func (c *SetVolumeLock) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *SetVolumeLock) fields(f codec) codec {
	return f.u32(&c.Volume).session(&c.Session).flag(&c.Locked)
}

func (c *SetVolumeLock) apply(s *State) Result {
	switch {
	case !c.Locked:
		s.dropVolumeLocks(func(l SetVolumeLock) bool { return l.Volume == c.Volume && l.Session == c.Session })
	case slices.Contains(s.volumeLocks, *c):
	case s.sessions.find(c.Session) == 0:
		return Result{Kind: proto.SessionExpired}
	case !s.volumes.isLive(c.Volume):
		return Result{Kind: proto.NotFound}
	case s.LockConflict(c.Volume, c.Session):
		return Result{Kind: proto.Busy}
	case len(s.volumeLocks) >= MaxVolumeLocks:
		return Result{Kind: proto.NoSpace}
	default:
		s.volumeLocks = append(slices.Clip(s.volumeLocks), *c)
	}
	return Result{}
}

// dropVolumeLocks replaces the slice, because checkpoints share it.
func (t *tables) dropVolumeLocks(drop func(SetVolumeLock) bool) {
	if slices.ContainsFunc(t.volumeLocks, drop) {
		t.volumeLocks = slices.DeleteFunc(slices.Clone(t.volumeLocks), drop)
	}
}

// VolumeLocks returns all locks. The caller may keep the slice, but must not change it.
func (s *State) VolumeLocks() []SetVolumeLock { return s.volumeLocks }

// HoldsVolumeLock reports whether a session has the lock of exactly this volume.
func (s *State) HoldsVolumeLock(volume uint32, session proto.SessionID) bool {
	return slices.Contains(s.volumeLocks, SetVolumeLock{volume, session, true})
}

// LockConflict reports whether another session has locked the volume, or one around or inside it.
func (s *State) LockConflict(volume uint32, session proto.SessionID) bool {
	return slices.ContainsFunc(s.volumeLocks, func(l SetVolumeLock) bool {
		return l.Session != session && (s.volumes.encloses(l.Volume, volume) || s.volumes.encloses(volume, l.Volume))
	})
}

// VolumeLockedAgainst reports whether another session has locked the volume, or one around it.
func (s *State) VolumeLockedAgainst(volume uint32, session proto.SessionID) bool {
	return slices.ContainsFunc(s.volumeLocks, func(l SetVolumeLock) bool { return l.Session != session && s.volumes.encloses(l.Volume, volume) })
}

// LockedAgainst reports whether a session is locked out of an inode: by another's lock, or because the
// inode is in a mirror's target whose lock it lacks. A reserved inode is in no volume yet.
func (s *State) LockedAgainst(ino proto.InodeID, session proto.SessionID) bool {
	if len(s.volumeLocks) == 0 && !s.mirrors.hasTargets() {
		return false
	}
	slot, ok := s.inode(ino)
	if !ok || s.isReserved(slot) {
		return false
	}
	if target := s.TargetAround(s.volume(slot)); target != nil {
		return !s.HoldsVolumeLock(target.Volume, session)
	}
	return s.VolumeLockedAgainst(s.volume(slot), session)
}

// LockedOut is LockedAgainst for a client that relies on the locks of some volumes. It is also locked
// out of each of those whose lock its session lacks.
func LockedOut(s *State, ino proto.InodeID, session proto.SessionID, reliesOn []uint32) bool {
	return s.LockedAgainst(ino, session) || slices.ContainsFunc(reliesOn, func(volume uint32) bool {
		if s.HoldsVolumeLock(volume, session) || !s.volumes.isLive(volume) {
			return false
		}
		slot, ok := s.inode(ino)
		return ok && !s.isReserved(slot) && s.volumes.encloses(volume, s.volume(slot))
	})
}

func (w *checkpointWriter) volumeLocks(t *tables) {
	w.begin(sectionVolumeLocks)
	for _, c := range t.volumeLocks {
		w.put = c.Encode(w.put)
		w.next()
	}
}

func (l *loader) loadVolumeLock() {
	c := loadCommand[SetVolumeLock](l)
	l.check(c.Locked && !slices.Contains(l.volumeLocks, *c) && l.execute(c).Kind == proto.OK, "an impossible lock of a volume")
}
