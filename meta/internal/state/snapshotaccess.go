package state

import (
	"slices"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// If a volume is closed, only root may use its files in any snapshot: its own, or one of a volume
// around or inside it. The setting outlives the volume, because the snapshots of the volumes around it
// do. It needs feature level 12.
//
// Section 60 of a checkpoint has the u32 ids of the closed volumes, in order.
const (
	OpSetSnapshotAccess Op = 136

	sectionClosedVolumes uint8 = 60
)

// MaxClosedVolumes bounds the volumes whose snapshots are closed to users.
const MaxClosedVolumes = 1 << 16

// SetSnapshotAccess closes the snapshots of a volume to users, or opens them, and may be repeated.
// NotFound: the volume is gone. NoSpace: too many are closed.
type SetSnapshotAccess struct {
	Volume uint32
	Closed bool
}

func (*SetSnapshotAccess) Op() Op                     { return OpSetSnapshotAccess }
func (c *SetSnapshotAccess) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *SetSnapshotAccess) fields(f codec) codec     { return f.u32(&c.Volume).flag(&c.Closed) }

func (c *SetSnapshotAccess) apply(s *State) Result { return Result{Kind: s.snapshots.setAccess(c)} }

// setAccess replaces the slice, because checkpoints share it.
func (t *snapshotTable) setAccess(c *SetSnapshotAccess) proto.Kind {
	if !t.volumes.isLive(c.Volume) {
		return proto.NotFound
	}
	closed := slices.DeleteFunc(slices.Clone(t.closed), func(id uint32) bool {
		return id == c.Volume || !t.volumes.isLive(id) && t.newestCovering(id, t.last) == 0
	})
	if c.Closed {
		if len(closed) >= MaxClosedVolumes {
			return proto.NoSpace
		}
		i, _ := slices.BinarySearch(closed, c.Volume)
		closed = slices.Insert(closed, i, c.Volume)
	}
	t.closed = closed
	return proto.OK
}

// SnapshotAccess reports whether a volume is closed itself, and whether one around it is.
func (s *State) SnapshotAccess(volume uint32) (closed, closedAbove bool) {
	_, closed = slices.BinarySearch(s.snapshots.closed, volume)
	return closed, volume != 0 && s.snapshots.isClosed(s.volumes.info(volume).Parent)
}

func (t *snapshotTable) isClosed(volume uint32) bool {
	for id := range t.volumes.outward(volume) {
		if _, closed := slices.BinarySearch(t.closed, id); closed {
			return true
		}
	}
	return false
}

// isClosed reports whether an inode of a snapshot belongs to a closed volume. That may be newer than
// the inode's version, so the live inode counts too, and so do the directories above a directory.
func (v view) isClosed() bool {
	t := v.t
	if len(t.snapshots.closed) == 0 {
		return false
	}
	for root := t.volumes.info(v.snapshot.Volume).Root.Slot(); ; {
		if v.version != nil && t.snapshots.isClosed(v.version.volume) ||
			t.inodes.get(v.slot).mode != 0 && t.snapshots.isClosed(t.volume(v.slot)) {
			return true
		}
		if v.slot == root || !t.inodes.get(v.data).isDir() {
			return false
		}
		parent, _ := v.place()
		v, _ = t.viewIn(v.snapshot, parent)
	}
}

// isClosedTo reports whether a caller is shut out of an inode. Privileges do not count: a mount
// claims them for every caller that it cannot inspect, and relies on the kernel's check of the mode.
func (t *tables) isClosedTo(ino proto.InodeID, cred *Cred) bool {
	return cred.UID != 0 && t.isClosedInode(ino)
}

func (t *tables) isClosedInode(ino proto.InodeID) bool {
	if len(t.snapshots.closed) == 0 || !ino.InSnapshot() {
		return false
	}
	if t.snapshots.isDir(ino) {
		return t.snapshots.isClosed(ino.Generation())
	}
	v, ok := t.view(ino)
	return ok && v.isClosed()
}

const setGIDExec = posix.SetGID | 0o010 // without group execute, the bit grants nothing

// isPrivilegedProgram reports whether running a file of a snapshot would grant an ID or capabilities.
func (v view) isPrivilegedProgram() bool {
	n := v.t.inodes.get(v.data)
	if n.kind() != typeFile {
		return false
	}
	_, capability := v.t.findXattr(v.data, capabilityName)
	return n.mode&posix.SetUID != 0 || n.mode&setGIDExec == setGIDExec || capability != 0
}

// Guarded reports whether the master may refuse the use of an inode although its mode allows it. That
// is so in a snapshot if it is closed to users or a privileged program. Such an inode must not be
// leased, because a client with a lease decides by the mode.
func (s *State) Guarded(ino proto.InodeID) bool {
	if !ino.InSnapshot() {
		return false
	}
	if ino.IsSnapshotDir() {
		return s.isClosedInode(ino)
	}
	v, ok := s.view(ino)
	return ok && (v.isClosed() || v.isPrivilegedProgram())
}

func (w *checkpointWriter) closedVolumes(t *tables) {
	w.begin(sectionClosedVolumes)
	for _, id := range t.snapshots.closed {
		w.u32(id)
		w.next()
	}
}

func (l *loader) loadClosedVolume() {
	id, n := l.u32(), len(l.snapshots.closed)
	inOrder := n == 0 || l.snapshots.closed[n-1] < id
	l.check(inOrder && n < MaxClosedVolumes && (id == 0 || id < l.volumes.length), "a closed volume out of order or range")
	l.snapshots.closed = append(l.snapshots.closed, id)
}
