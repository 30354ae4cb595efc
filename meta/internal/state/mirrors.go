package state

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
)

// Feature level 11 adds the records of mirrors, and gives frozen copies the flags of their inodes,
// so sections 52 and 53 may list those. A record is one end of a mirror:
//
//	mirror  u32 volume, uuid peer cluster, u32 peer volume, u64 version, u8 role, bytes peer,
//	        u32 base, u32 next, uuid of the source's base, time, u32 seconds between rounds,
//	        u32 snapshots to keep, bytes fault, bytes round (MirrorRound of proto/mirror.proto)
//
// Section 56 of a checkpoint has the records, in order of their first three fields.
const (
	OpSetMirror Op = 128

	sectionMirrors uint8 = 56
)

// Limits of mirrors.
const (
	MaxMirrors     = 1024
	MaxMirrorText  = 1024 // bytes of the peer's name, and of the fault
	MaxMirrorRound = 4096 // bytes
)

// MirrorRule marks the snapshots that the holder of a target's lock has taken.
const MirrorRule = proto.MirrorSchedule

// MirrorRole is what a volume is in a mirror. The numbers are those of pb.Mirror_Role.
type MirrorRole uint8

// The roles.
const (
	MirrorNone MirrorRole = iota
	MirrorSource
	MirrorTarget
	MirrorPromoting
	MirrorPromoted
)

// ReadOnly reports whether only the holder of the volume's lock may change the volume.
func (r MirrorRole) ReadOnly() bool { return r == MirrorTarget || r == MirrorPromoting }

// Mirror is a record; pb.Mirror describes the fields.
type Mirror struct {
	Volume      uint32
	PeerCluster uuid.UUID
	PeerVolume  uint32

	Version      uint64
	Role         MirrorRole
	Peer         string
	Base, Next   proto.SnapshotID
	SourceUUID   uuid.UUID
	Time         Time
	Seconds      uint32
	Keep         uint32
	Fault, Round string
}

func (f codec) mirror(v *Mirror) codec {
	return f.u32(&v.Volume).uuid(&v.PeerCluster).u32(&v.PeerVolume).u64(&v.Version).u8((*uint8)(&v.Role)).
		text(&v.Peer).snapshot(&v.Base).snapshot(&v.Next).uuid(&v.SourceUUID).time(&v.Time).
		u32(&v.Seconds).u32(&v.Keep).text(&v.Fault).text(&v.Round)
}

// mirrorTable owns the records. A change replaces the slices, so a frozen copy can share them.
type mirrorTable struct {
	volumes   *volumeTree
	snapshots interface {
		ready(proto.SnapshotID) *SnapshotInfo
	}

	list    []Mirror // in the order of compareMirrors
	targets []Mirror // those of them that are read-only
}

func (t *mirrorTable) hasTargets() bool { return len(t.targets) > 0 }

func compareMirrors(a, b Mirror) int {
	return cmp.Or(cmp.Compare(a.Volume, b.Volume), bytes.Compare(a.PeerCluster[:], b.PeerCluster[:]), cmp.Compare(a.PeerVolume, b.PeerVolume))
}

// Valid reports whether the fields are in range.
func (m *Mirror) Valid() bool {
	return m.Role <= MirrorPromoted && max(len(m.Peer), len(m.Fault)) <= MaxMirrorText && len(m.Round) <= MaxMirrorRound
}

// check decides whether a record can exist beside the others.
func (t *mirrorTable) check(m *Mirror) proto.Kind {
	if !t.volumes.isLive(m.Volume) {
		return proto.NotFound
	}
	for _, id := range []proto.SnapshotID{m.Base, m.Next} {
		if info := t.snapshots.ready(id); id != 0 && (info == nil || info.Volume != m.Volume) {
			return proto.NotFound
		}
	}
	if m.Role.ReadOnly() && slices.ContainsFunc(t.targets, func(other Mirror) bool {
		return compareMirrors(other, *m) != 0 && (t.volumes.encloses(other.Volume, m.Volume) || t.volumes.encloses(m.Volume, other.Volume))
	}) {
		return proto.Busy
	}
	return proto.OK
}

// mayFollow keeps a target read-only until its live tree equals a complete snapshot, if it has one.
func (c *SetMirror) mayFollow(old *Mirror, locked bool) bool {
	switch c.Role {
	case MirrorTarget:
		return locked && old.Role != MirrorPromoting
	case MirrorPromoting:
		return old.Role.ReadOnly()
	case MirrorPromoted:
		return locked && old.Role == MirrorPromoting
	case MirrorSource:
		return !old.Role.ReadOnly()
	}
	return !old.Role.ReadOnly() || old.Base == 0
}

// SetMirror adds, replaces or removes a record, and may be repeated. Stale: Version is not one above
// the present one. NotPermitted: the session lacks the volume's lock, or the present role cannot
// become this one. Busy: another target is around or inside the volume. NotFound: the volume or a
// snapshot is gone. NoSpace: there are too many records.
type SetMirror struct {
	Session proto.SessionID
	Mirror
}

func (*SetMirror) Op() Op                     { return OpSetMirror }
func (c *SetMirror) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *SetMirror) fields(f codec) codec     { return f.session(&c.Session).mirror(&c.Mirror) }

func (c *SetMirror) apply(s *State) Result {
	ended, kind := s.mirrors.set(c, s.HoldsVolumeLock(c.Volume, c.Session))
	if ended { // a mirror that still runs must not delay this
		s.dropVolumeLocks(func(l SetVolumeLock) bool { return l.Volume == c.Volume })
	}
	return Result{Kind: kind}
}

// set carries out a SetMirror. locked says that its session has the lock of the volume. ended
// reports that the volume no longer has the role MirrorTarget.
func (t *mirrorTable) set(c *SetMirror, locked bool) (ended bool, kind proto.Kind) {
	if !c.Valid() {
		return false, proto.Invalid
	}
	var old Mirror
	i, found := slices.BinarySearchFunc(t.list, c.Mirror, compareMirrors)
	before, after := t.list[:i], t.list[i:]
	if found {
		old, after = after[0], after[1:]
	}
	switch {
	case old == c.Mirror, !found && c.Role == MirrorNone:
		return false, proto.OK
	case c.Version != old.Version+1:
		return false, proto.Stale
	case !c.mayFollow(&old, locked):
		return false, proto.NotPermitted
	case !found && len(t.list) >= MaxMirrors:
		return false, proto.NoSpace
	case c.Role == MirrorNone:
		t.replace(slices.Concat(before, after))
	default:
		if kind := t.check(&c.Mirror); kind != proto.OK {
			return false, kind
		}
		t.replace(slices.Concat(before, []Mirror{c.Mirror}, after))
	}
	return old.Role == MirrorTarget && c.Role != MirrorTarget, proto.OK
}

// replace takes a new slice, because checkpoints and readers share the old one.
func (t *mirrorTable) replace(list []Mirror) {
	t.list, t.targets = list, nil
	for _, m := range list {
		if m.Role.ReadOnly() {
			t.targets = append(t.targets, m)
		}
	}
}

// restoredRound is an encoded pb.MirrorRound with only the field "restored".
const restoredRound = "\x78\x01"

// markRestored runs once for each restore. Files and deleted snapshots may have bytes from after
// the backup, so the next round must check the common snapshot, and a target must return to it. To a
// mirror of any release, the mark is a round that can only be rolled back.
func (t *mirrorTable) markRestored() {
	list := slices.Clone(t.list)
	for i := range list {
		m := &list[i]
		if m.Role != MirrorPromoted || len(m.Round)+len(restoredRound) > MaxMirrorRound {
			m.Round = ""
		}
		m.Round += restoredRound
		m.Version += 1 << 32 // beyond what a mirror that still runs has read
	}
	t.replace(list)
}

func (t *mirrorTable) has(volume uint32) bool {
	return slices.ContainsFunc(t.list, func(m Mirror) bool { return m.Volume == volume })
}

func (t *mirrorTable) forget(volume uint32) {
	t.replace(slices.DeleteFunc(slices.Clone(t.list), func(m Mirror) bool { return m.Volume == volume }))
}

// Mirrors returns all records. The caller may keep the slice, but must not change it.
func (s *State) Mirrors() []Mirror { return s.mirrors.list }

// TargetAround returns the record of the target that is a volume or encloses it, or nil. The caller
// must not change it.
func (s *State) TargetAround(volume uint32) *Mirror { return s.mirrors.targetAround(volume) }

func (t *mirrorTable) targetAround(volume uint32) *Mirror {
	for i := range t.targets {
		if t.volumes.encloses(t.targets[i].Volume, volume) {
			return &t.targets[i]
		}
	}
	return nil
}

// MidRound reports whether a volume is in or around a target whose live tree may equal no snapshot.
func (s *State) MidRound(volume uint32) bool { return s.mirrors.midRound(volume, true) }

func (t *mirrorTable) midRound(volume uint32, orAround bool) bool {
	return slices.ContainsFunc(t.targets, func(m Mirror) bool {
		return m.Round != "" && (t.volumes.encloses(m.Volume, volume) || orAround && t.volumes.encloses(volume, m.Volume))
	})
}

// HolderOf returns a record that keeps a snapshot from being deleted, or nil.
func (s *State) HolderOf(id proto.SnapshotID) *Mirror { return s.mirrors.holderOf(id) }

func (t *mirrorTable) holderOf(id proto.SnapshotID) *Mirror {
	if i := slices.IndexFunc(t.list, func(m Mirror) bool { return id != 0 && (m.Base == id || m.Next == id) }); i >= 0 {
		return &t.list[i]
	}
	return nil
}

func (w *checkpointWriter) mirrors(t *tables) {
	w.begin(sectionMirrors)
	for i := range t.mirrors.list {
		w.put = writing(w.put).mirror(&t.mirrors.list[i]).data
		w.next()
	}
}

func (l *loader) loadMirror() {
	m, n := loadValue(l, codec.mirror), len(l.mirrors.list)
	inOrder := n == 0 || compareMirrors(l.mirrors.list[n-1], m) < 0
	l.check(inOrder && n < MaxMirrors && m.Valid() && m.Role != MirrorNone && l.mirrors.check(&m) == proto.OK, "a mirror out of order or range")
	if l.err == nil {
		l.mirrors.replace(append(l.mirrors.list, m))
	}
}
