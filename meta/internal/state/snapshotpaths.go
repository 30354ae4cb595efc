package state

import (
	"bytes"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// LocatePath returns the attributes of a relative path in a ready snapshot of a volume, and the same
// inode in the live tree, or 0 if it has no name there. It ignores permissions.
func (s *State) LocatePath(volume uint32, id proto.SnapshotID, path []byte) (attr Attr, live proto.InodeID, kind proto.Kind) {
	info := s.snapshots.ready(id)
	if info == nil || info.Volume != volume {
		return attr, 0, proto.Stale
	}
	attr, kind = s.Attr(s.SnapshotRoot(info))
	for name := range bytes.SplitSeq(path, []byte("/")) {
		if isDotDot(name) {
			kind = proto.Invalid
		}
		if kind == proto.OK {
			attr, kind = s.snapshotLookup(attr.Inode, name, &Cred{})
		}
	}
	if kind != proto.OK {
		return Attr{}, 0, kind
	}
	return attr, s.liveID(attr.Inode.FileNumber()), proto.OK
}

// CopyOf returns the path of a live directory below the root of a ready snapshot, with a slash before
// each name. If the snapshot lacks that directory, one of its present path counts instead. ok is false
// unless the caller may enter the result.
func (s *State) CopyOf(dir proto.InodeID, info *SnapshotInfo, cred Cred) (path string, ok bool) {
	if v, exists := s.viewIn(info, dir.Slot()); exists {
		path, ok = v.path(), true
	} else {
		path, ok = s.PathBelow(s.volumes.info(info.Volume).Root, dir)
	}
	attr, kind := s.Attr(s.SnapshotRoot(info))
	for name := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		if kind == proto.OK {
			attr, kind = s.Lookup(attr.Inode, []byte(name), cred)
		}
	}
	return path, ok && kind == proto.OK && attr.Mode&typeMask == typeDir && s.Access(attr.Inode, cred, posix.Exec) == proto.OK
}

// path is CopyOf's result for a directory.
func (v view) path() string {
	var names []string
	for v.slot != v.rootSlot() {
		parent, cookie := v.place()
		v, _ = v.t.viewIn(v.snapshot, parent)
		names = append(names, "/"+string(entryName(v.t.entryAt(parent, v.layers(), cookie))))
	}
	slices.Reverse(names)
	return strings.Join(names, "")
}

// DiffChunks returns the indexes at which two files in ready snapshots of a volume have different
// chunks, or only one has a chunk. It does a bounded part of that, and returns where to go on, or 0.
func (s *State) DiffChunks(volume uint32, a, b proto.InodeID, from uint64) (indexes []uint64, next uint64, kind proto.Kind) {
	var files [2]uint32
	for i, ino := range []proto.InodeID{a, b} {
		v, ok := s.view(ino)
		if files[i], kind = s.asRegularFile(v.data, ok && v.snapshot.Volume == volume); kind != proto.OK {
			return nil, 0, kind
		}
	}
	for range s.limits.snapshotBatch {
		x, at := s.committedFrom(files[0], from)
		y, other := s.committedFrom(files[1], from)
		differs := x != y || at != other
		switch {
		case x == 0 && y == 0:
			return indexes, 0, proto.OK
		case x == 0 || y != 0 && other < at:
			at = other
		}
		if from = at + 1; differs {
			indexes = append(indexes, at)
		}
	}
	return indexes, from, proto.OK
}
