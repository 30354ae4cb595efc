package state

import (
	"bytes"
	"math"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// The State's read methods accept the ids of inodes in ready snapshots, and that of a volume's
// proto.SnapshotDir while it has one. Commands do not, except as the source of CopyChunks.

// view is an inode as a snapshot sees it.
type view struct {
	t        *tables
	snapshot *SnapshotInfo
	slot     uint32   // of the live inode, which may have been freed
	data     uint32   // slot of the inode or frozen copy that has its attributes and content
	version  *version // nil: the inode has not changed
}

// viewIn finds an inode in a snapshot of any phase but SnapshotFreeing.
func (t *tables) viewIn(snapshot *SnapshotInfo, slot uint32) (v view, ok bool) {
	if slot == 0 || slot >= t.inodes.length {
		return v, false
	}
	v = view{t: t, snapshot: snapshot, slot: slot, data: slot}
	if i := t.snapshots.versionFrom(slot, snapshot.ID); i != 0 {
		v.version = t.snapshots.version(i)
		v.data = v.version.copy
		return v, v.version.nlink > 0 && t.volumes.encloses(snapshot.Volume, v.version.volume)
	}
	return v, t.inodes.get(slot).mode != 0 && t.nlink(slot) > 0 && t.volumes.encloses(snapshot.Volume, t.volume(slot))
}

// ready returns nil unless clients may see the snapshot.
func (t *snapshotTable) ready(id proto.SnapshotID) *SnapshotInfo {
	if info := t.get(id); info != nil && info.Phase == SnapshotReady {
		return info
	}
	return nil
}

func (t *tables) view(ino proto.InodeID) (view, bool) {
	if snapshot := t.snapshots.ready(ino.Snapshot()); snapshot != nil {
		return t.viewIn(snapshot, ino.FileNumber())
	}
	return view{}, false
}

// readable is tables.inode for reading, which also finds what holds an inode of a snapshot.
func (t *tables) readable(ino proto.InodeID) (uint32, bool) {
	if !ino.InSnapshot() {
		return t.inode(ino)
	}
	v, ok := t.view(ino)
	return v.data, ok
}

// readableFile is regularFile for reading.
func (t *tables) readableFile(ino proto.InodeID) (uint32, proto.Kind) {
	return t.asRegularFile(t.readable(ino))
}

func (v view) id(slot uint32) proto.InodeID {
	if v.snapshot.ID == LiveTree {
		return v.t.inodeID(slot)
	}
	return proto.SnapshotInode(proto.InodeID(slot), v.snapshot.ID)
}

// attr replaces the attributes that may change without a version by constant ones.
func (v view) attr() Attr {
	a := v.t.attr(v.data)
	if a.Revived = false; v.t.level < 11 { // a frozen copy has no flags until then
		a.Flags = 0
	}
	a.Inode, a.Atime, a.Change, a.Volume, a.Policy = v.id(v.slot), a.Mtime, 1, v.snapshot.Volume, 0
	a.LiveGeneration, a.LiveGone = v.t.lastGeneration(v.slot), v.t.inodes.get(v.slot).mode == 0
	if v.version != nil {
		if a.Nlink = v.version.nlink; v.t.inodes.get(v.data).isDir() {
			a.Size = uint64(v.version.entries)
		}
	}
	return a
}

// lastGeneration returns that of a slot's inode, which may have been freed. While a snapshot sees
// an inode, its slot gets no other.
func (t *tables) lastGeneration(slot uint32) uint32 {
	n := t.inodes.get(slot)
	if n.mode == 0 {
		return n.generation - 1
	}
	return n.generation
}

func (s *State) snapshotAttr(ino proto.InodeID) (Attr, proto.Kind) {
	if ino.IsSnapshotDir() {
		return s.snapshotDirAttr(ino.Generation())
	}
	v, ok := s.view(ino)
	if !ok {
		return Attr{}, proto.Stale
	}
	return v.attr(), proto.OK
}

// hasDir reports whether a volume has a ready snapshot.
func (t *snapshotTable) hasDir(volume uint32) bool {
	return t.newest(volume, func(info *SnapshotInfo) bool { return info.Phase == SnapshotReady }) != nil
}

// isDir reports whether an id is that of a proto.SnapshotDir that exists.
func (t *snapshotTable) isDir(ino proto.InodeID) bool {
	return ino.IsSnapshotDir() && t.hasDir(ino.Generation())
}

// snapshotDirAttr describes a directory that everybody may read, unless the volume is closed. Each
// snapshot's root has its own permissions.
func (s *State) snapshotDirAttr(volume uint32) (Attr, proto.Kind) {
	a := Attr{Inode: proto.SnapshotDirInode(volume), Mode: typeDir | 0o555, Nlink: 2, Plain: true, Volume: volume}
	for _, info := range s.SnapshotsOf(volume) {
		if info.Phase == SnapshotReady {
			a.Atime, a.Mtime, a.Ctime, a.Btime = info.Time, info.Time, info.Time, info.Time
			a.Nlink, a.Size = a.Nlink+1, a.Size+1
		}
	}
	if a.Size == 0 {
		return Attr{}, proto.Stale
	}
	if s.snapshots.isClosed(volume) {
		a.Mode = typeDir | 0o500
	}
	a.Change = s.applied + 1 // no counter of its own would survive a deletion
	return a, proto.OK
}

// SnapshotDirOf returns the attributes of the proto.SnapshotDir in a directory. The caller has
// found no entry of that name. NotFound: it is not the root of a volume with a ready snapshot.
func (s *State) SnapshotDirOf(dir proto.InodeID) (Attr, proto.Kind) {
	if s.IsVolumeRoot(dir) {
		if a, kind := s.snapshotDirAttr(s.volume(dir.Slot())); kind == proto.OK {
			return a, kind
		}
	}
	return Attr{}, proto.NotFound
}

// SnapshotRoot returns the id of a volume's root in one of its snapshots.
func (s *State) SnapshotRoot(info *SnapshotInfo) proto.InodeID {
	return proto.SnapshotInode(s.volumes.info(info.Volume).Root, info.ID)
}

// snapshotVolume returns the volume whose snapshot, or proto.SnapshotDir, an inode is in.
func (t *tables) snapshotVolume(ino proto.InodeID) (volume uint32, exists bool) {
	if ino.IsSnapshotDir() {
		return ino.Generation(), t.snapshots.isDir(ino)
	}
	if v, ok := t.view(ino); ok {
		return v.snapshot.Volume, true
	}
	return 0, false
}

func (s *State) snapshotAccess(ino proto.InodeID, cred *Cred, mask uint32) proto.Kind {
	v, ok := s.view(ino)
	switch {
	case !ok && !s.snapshots.isDir(ino):
		return proto.Stale
	case mask&posix.Write != 0:
		return proto.ReadOnly
	case s.isClosedTo(ino, cred), ok && (!s.may(v.data, cred, mask) || v.isWithdrawn(cred, mask)):
		return proto.Access
	case ok && mask&posix.Exec != 0 && v.isPrivilegedProgram():
		// It may have been withdrawn. Root is refused too, because a mount opens programs as root.
		return proto.Access
	}
	return proto.OK
}

// dirView is dirSlot for a directory in a snapshot.
func (t *tables) dirView(ino proto.InodeID, cred *Cred) (view, proto.Kind) {
	v, ok := t.view(ino)
	switch {
	case !ok:
		return v, proto.Stale
	case !t.inodes.get(v.data).isDir():
		return v, proto.NotDir
	case !t.may(v.data, cred, posix.Exec), v.isWithdrawn(cred, posix.Exec):
		return v, proto.Access
	}
	return v, proto.OK
}

func (s *State) snapshotParent(ino proto.InodeID) (proto.InodeID, proto.Kind) {
	if s.snapshots.isDir(ino) {
		return s.volumes.info(ino.Generation()).Root, proto.OK
	}
	v, kind := s.dirView(ino, &Cred{})
	switch {
	case kind != proto.OK:
		return 0, kind
	case ino == s.SnapshotRoot(v.snapshot):
		return proto.SnapshotDirInode(v.snapshot.Volume), proto.OK
	}
	parent, _ := v.place()
	return v.id(parent), proto.OK
}

// place returns the slot of a directory's parent and the cookie of its entry there.
func (v view) place() (parent uint32, cookie uint64) {
	if v.version != nil {
		return v.version.parent, v.version.cookie
	}
	return v.t.directory(v.slot).parent, v.t.directory(v.slot).cookie
}

// entryAt returns the entry with a cookie, or nil.
func (t *tables) entryAt(dir uint32, layers []uint32, cookie uint64) []byte {
	tr := t.entryTrie(dir)
	for _, root := range layers {
		if entry, key := tr.ceil(root, cookie); entry != 0 && key == cookie {
			if e := tr.block(entry); entryInode(e) != 0 {
				return e
			}
			break
		}
	}
	return nil
}

func (s *State) snapshotLookup(parent proto.InodeID, name []byte, cred *Cred) (Attr, proto.Kind) {
	dir, kind := s.dirView(parent, cred)
	if kind != proto.OK && !s.snapshots.isDir(parent) {
		return Attr{}, kind
	}
	if s.isClosedTo(parent, cred) {
		return Attr{}, proto.Access
	}
	if kind := posix.CheckName(name); kind != proto.OK {
		return Attr{}, kind
	}
	var found proto.InodeID
	switch {
	case isDot(name):
		found = parent
	case isDotDot(name):
		found, _ = s.snapshotParent(parent)
	case parent.IsSnapshotDir():
		if info, ok := s.SnapshotByName(parent.Generation(), string(name)); ok && info.Phase == SnapshotReady {
			found = s.SnapshotRoot(info)
		}
	default:
		base := s.cookieBase(name)
		s.eachEntry(dir.slot, dir.layers(), base, base|0xff, func(e []byte, _ uint64) bool {
			if entryInode(e) != 0 && bytes.Equal(entryName(e), name) {
				found = dir.id(entryInode(e))
			}
			return found == 0
		})
	}
	if found == 0 {
		return Attr{}, proto.NotFound
	}
	if s.isWithdrawnInode(found, cred, 0) {
		return Attr{}, proto.Access
	}
	return s.Attr(found)
}

// firstSnapshotCookie is above the cookies of "." and "..".
const firstSnapshotCookie = 1 << 8

func (s *State) snapshotReadDir(ino proto.InodeID, after uint64, fn func(DirEntry) bool) proto.Kind {
	if s.snapshots.isDir(ino) {
		for _, info := range s.SnapshotsOf(ino.Generation()) {
			e := DirEntry{Name: []byte(info.Name), Inode: s.SnapshotRoot(info), Type: typeDir, Cookie: firstSnapshotCookie + uint64(info.ID)}
			if info.Phase == SnapshotReady && e.Cookie > after && !fn(e) {
				break
			}
		}
		return proto.OK
	}
	dir, kind := s.dirView(ino, &Cred{})
	if kind == proto.OK && after < math.MaxInt64 {
		s.eachEntry(dir.slot, dir.layers(), after+1, math.MaxInt64, func(e []byte, cookie uint64) bool {
			return entryInode(e) == 0 ||
				fn(DirEntry{Name: entryName(e), Inode: dir.id(entryInode(e)), Type: uint32(e[5]) << 12, Cookie: cookie})
		})
	}
	return kind
}

// layers returns the tries that make up a directory in a snapshot: the changed entries of its
// versions from there on, and then the live entries. The first that has a cookie decides it.
func (v view) layers() (roots []uint32) {
	v.t.snapshots.eachVersion(v.slot, v.snapshot.ID, func(_ uint32, later *version) bool {
		if later.changed != 0 {
			roots = append(roots, later.changed)
		}
		return true
	})
	if v.t.inodes.get(v.slot).isDir() && v.t.directory(v.slot).root != 0 {
		roots = append(roots, v.t.directory(v.slot).root)
	}
	return roots
}

// eachEntry merges a directory's layers. It calls fn for the cookies from first to last, also those that a layer
// marks as absent, until it returns false.
func (t *tables) eachEntry(dir uint32, layers []uint32, first, last uint64, fn func(e []byte, cookie uint64) bool) {
	tr := t.entryTrie(dir)
	if len(layers) == 1 {
		tr.walk(layers[0], first, func(entry uint32) bool {
			cookie := tr.key(entry)
			return cookie <= last && fn(tr.block(entry), cookie)
		})
		return
	}
	type head struct {
		root, entry uint32
		cookie      uint64 // of entry; 0: not looked for yet
	}
	heads := make([]head, len(layers))
	for i, root := range layers {
		heads[i].root = root
	}
	for at := max(first, 1); at <= last; {
		var lowest *head
		for i := range heads {
			h := &heads[i]
			if h.cookie < at {
				if h.entry, h.cookie = tr.ceil(h.root, at); h.entry == 0 {
					h.cookie = math.MaxUint64
				}
			}
			if h.cookie <= last && (lowest == nil || h.cookie < lowest.cookie) {
				lowest = h
			}
		}
		if lowest == nil || !fn(tr.block(lowest.entry), lowest.cookie) {
			return
		}
		at = lowest.cookie + 1
	}
}
