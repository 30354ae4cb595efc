package state

import (
	"iter"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// An entry names its directory by id, so it follows the renames of that directory. Its path is
// found upwards, through live directories and those in the trash. A query visits every entry, so it
// runs on a Snapshot.

// maxTrashPath bounds the names in a TrashEntry's Path.
const maxTrashPath = 1024

// TrashQuery selects the entries on the way to a path, at it and below it that a user has a right
// to, and can reach.
type TrashQuery struct {
	Top    proto.InodeID // a live directory
	Path   []string      // below Top; it need not exist
	Cred   Cred
	Volume uint32 // only inodes within it
	After  uint64 // only later sequences
}

// TrashEntry describes a removed name.
type TrashEntry struct {
	TrashID
	Parent        proto.InodeID
	ParentRemoved bool
	Path          string // from the query's Top; "..." stands for the start of a very deep one
	Depth         int    // below the query's Path; negative: a directory on the way
	Removed       Time
	RemovedBy     uint32
	Replaced      bool // by a rename
	Taken         bool // its directory has that name again

	Mode, UID, GID uint32
	Size           uint64
	Born           Time
}

// trashDir is a directory on the path of an entry.
type trashDir struct {
	slot   uint32
	parent *trashDir // nil for the query's Top
	name   string
	depth  int // below Top
}

func (d *trashDir) join(name string) string {
	names := []string{name}
	for ; d.parent != nil && len(names) < maxTrashPath; d = d.parent {
		names = append(names, d.name)
	}
	if d.parent != nil {
		names = append(names, "...")
	}
	slices.Reverse(names)
	return strings.Join(names, "/")
}

// trashView is one run of a query.
type trashView struct {
	*tables
	TrashQuery
	dirs map[uint32]*trashDir // by slot; nil: the query selects nothing in it
}

// Trash yields the entries that a query selects, oldest first.
func (sn *Snapshot) Trash(q TrashQuery) iter.Seq[TrashEntry] {
	return func(yield func(TrashEntry) bool) {
		top, kind := sn.dirSlot(q.Top, &q.Cred)
		if kind != proto.OK {
			return
		}
		v := &trashView{&sn.tables, q, map[uint32]*trashDir{top: {slot: top}}}
		for entry := range v.trashEntries(q.After, func(id uint32) bool { return v.encloses(q.Volume, id) || v.encloses(id, q.Volume) }) {
			if e, ok := v.describe(entry); ok && !yield(e) {
				return
			}
		}
	}
}

func (v *trashView) onPath(parent *trashDir, name string) bool {
	return parent.depth >= len(v.Path) || v.Path[parent.depth] == name
}

func (v *trashView) describe(entry ref) (e TrashEntry, ok bool) {
	r := v.trashRecord(entry)
	if !v.hasRightTo(&r, &v.Cred) || !v.encloses(v.Volume, v.volume(r.slot)) {
		return e, false
	}
	parent, n := v.reach(r.parent.Slot()), v.inodes.get(r.slot)
	if parent == nil || !v.onPath(parent, string(r.name)) {
		return e, false
	}
	taken, _ := v.findEntry(parent.slot, r.name)
	owner := v.owner(n)
	e = TrashEntry{
		TrashID: v.trashID(&r), Parent: r.parent, ParentRemoved: v.nlink(parent.slot) == 0,
		Path: parent.join(string(r.name)), Depth: parent.depth + 1 - len(v.Path),
		Removed: r.at.time(), RemovedBy: r.uid, Replaced: r.marks&markReplaced != 0, Taken: taken != 0,
		Mode: uint32(n.mode), UID: owner.uid, GID: owner.gid, Size: v.size(n), Born: v.times(r.slot).btime,
	}
	return e, e.Depth >= 0 || n.isDir()
}

// reach returns a directory if the user can search it and its ancestors, and it is on the path.
func (v *trashView) reach(slot uint32) *trashDir {
	var below []uint32
	at, known := v.dirs[slot]
	for ; !known; at, known = v.dirs[slot] {
		below = append(below, slot)
		if slot = v.above(slot); slot == 0 {
			break
		}
	}
	for _, slot := range slices.Backward(below) {
		if at != nil {
			at = v.enter(at, slot)
		}
		v.dirs[slot] = at
	}
	return at
}

// above returns the directory that a directory is in, or was removed from; 0 if there is none.
func (v *trashView) above(slot uint32) uint32 {
	if parent := v.directory(slot).parent; parent != slot {
		return parent
	}
	if entry := v.anyTrashEntry(slot); entry != 0 {
		if parent, ok := v.inodeOrKept(v.trashRecord(entry).parent); ok {
			return parent
		}
	}
	return 0
}

func (v *trashView) enter(parent *trashDir, slot uint32) *trashDir {
	if !v.mayOrOwns(slot, posix.Exec) {
		return nil
	}
	d := &trashDir{slot: slot, parent: parent, depth: parent.depth + 1}
	if entry := v.anyTrashEntry(slot); entry != 0 {
		d.name = string(v.trashRecord(entry).name)
	} else {
		entry, _ := v.entryTrie().ceil(v.directory(parent.slot).root, v.directory(slot).cookie)
		d.name = string(entryName(v.arena.block(entry)))
	}
	// Below the path, a user learns only the names of directories that it could have listed.
	if !v.onPath(parent, d.name) || parent.depth >= len(v.Path) && !v.mayOrOwns(parent.slot, posix.Read) {
		return nil
	}
	return d
}

func (v *trashView) mayOrOwns(slot, mask uint32) bool {
	return v.Cred.Owns(v.perms(slot)) || v.may(slot, &v.Cred, mask)
}
