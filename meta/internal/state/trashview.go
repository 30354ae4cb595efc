package state

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// An entry names its directory by id, so it follows the renames of that directory. Its path is
// found upwards, through live directories and those in the trash. A query visits every entry, so it
// runs on a Snapshot. The path of a stranded entry is not known. It appears in the root of its
// innermost live volume, in a directory "lost+found-ID" that stands for the one that is gone.

// maxTrashPath bounds the names in a TrashEntry's Path.
const maxTrashPath = 1024

// TrashQuery selects the entries on the way to a path, at it and below it that a user has a right
// to, and can reach.
type TrashQuery struct {
	Top    proto.InodeID // a live directory
	Path   []string      // below Top; it need not exist
	Cred   Cred
	Volume uint32                 // only inodes within it
	After  uint64                 // only later sequences
	Except map[proto.InodeID]bool // directories below Top that it does not enter

	knowsNames bool // the user needs no right to list a directory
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
	Stranded      bool // its directory is gone, and Path has a stand-in

	Mode, UID, GID uint32
	Size           uint64
	Born, Modified Time
	Kept           Usage // what only the trash keeps of it; zero while it counts in the quotas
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
		v := sn.trashView(q)
		if v == nil {
			return
		}
		for entry := range v.trash.entries(q.After, v.selectsQueue) {
			if e, ok := v.describe(entry); ok && !yield(e) {
				return
			}
		}
	}
}

// TrashBytesOf measures a user's files that only the trash keeps, in a volume and those nested in it.
func (sn *Snapshot) TrashBytesOf(volume, uid uint32) (bytes uint64) {
	sn.trash.keptTrie().walk(sn.trash.kept, 0, func(slot uint32) bool {
		if owner := sn.owner(sn.inodes.get(slot)); owner.uid == uid && sn.volumes.encloses(volume, owner.volume) {
			bytes += sn.chargedBytes(slot)
		}
		return true
	})
	return bytes
}

// trashView returns nil if the user cannot search the query's Top.
func (sn *Snapshot) trashView(q TrashQuery) *trashView {
	top, kind := sn.dirSlot(q.Top, &q.Cred)
	if kind != proto.OK {
		return nil
	}
	return &trashView{&sn.tables, q, map[uint32]*trashDir{top: {slot: top}}}
}

// selectsQueue reports whether a volume's queue may have inodes that are now within the query's.
func (v *trashView) selectsQueue(volume uint32) bool {
	return v.volumes.encloses(v.Volume, volume) || v.volumes.encloses(v.volumes.innermostLive(volume), v.Volume)
}

// standIn returns the directory in which a stranded entry appears, if the query selects it.
func (v *trashView) standIn(r *trashRecord) *trashDir {
	root := v.reach(v.volumes.info(v.volumes.innermostLive(v.volume(r.slot))).Root.Slot())
	name := fmt.Sprintf("lost+found-%d", uint64(r.parent))
	if root == nil || !v.onPath(root, name) || !v.hasRightTo(r, &v.Cred) {
		return nil
	}
	return &trashDir{parent: root, name: name, depth: root.depth + 1}
}

// directoryOf returns the directory of an entry, if the query selects it.
func (v *trashView) directoryOf(r *trashRecord) *trashDir {
	if v.trash.isStranded(r) {
		return v.standIn(r)
	}
	return v.reach(r.parent.Slot())
}

func (v *trashView) onPath(parent *trashDir, name string) bool {
	return parent.depth >= len(v.Path) || v.Path[parent.depth] == name
}

func (v *trashView) describe(entry ref) (e TrashEntry, ok bool) {
	r := v.trash.record(entry)
	if !v.hasRightTo(&r, &v.Cred) || !v.volumes.encloses(v.Volume, v.volume(r.slot)) {
		return e, false
	}
	parent, n := v.directoryOf(&r), v.inodes.get(r.slot)
	if parent == nil || !v.onPath(parent, string(r.name)) {
		return e, false
	}
	owner, times, stranded := v.owner(n), v.times(r.slot), parent.slot == 0
	e = TrashEntry{
		TrashID: v.trash.idOf(&r), Parent: r.parent, ParentRemoved: stranded || v.nlink(parent.slot) == 0,
		Path: parent.join(string(r.name)), Depth: parent.depth + 1 - len(v.Path),
		Removed: r.at.time(), RemovedBy: r.uid, Replaced: r.marks&markReplaced != 0, Stranded: stranded,
		Mode: uint32(n.mode), UID: owner.uid, GID: owner.gid, Size: v.size(n), Born: times.btime, Modified: times.mtime,
	}
	if !stranded {
		taken, _ := v.findEntry(parent.slot, r.name)
		e.Taken = taken != 0
	}
	if v.trash.isKept(r.slot) {
		e.Kept = v.trash.keptUsage(r.slot)
	}
	return e, e.Depth >= 0 || n.isDir()
}

// reach returns a directory if the user can search it and its ancestors, and it is on the path.
func (v *trashView) reach(slot uint32) *trashDir {
	var below []uint32
	at, known := v.dirs[slot]
	for ; !known; at, known = v.dirs[slot] {
		below = append(below, slot)
		if parent := v.directory(slot).parent; parent != slot {
			slot = parent
			continue
		}
		entry := v.trash.entryOf(slot)
		if entry == 0 {
			break
		}
		r := v.trash.record(entry)
		if v.trash.isStranded(&r) {
			at = v.standIn(&r)
			break
		}
		slot = r.parent.Slot()
	}
	for _, slot := range slices.Backward(below) {
		if at != nil {
			at = v.enter(at, slot)
		}
		v.dirs[slot] = at
	}
	return at
}

func (v *trashView) enter(parent *trashDir, slot uint32) *trashDir {
	if !v.mayOrOwns(slot, posix.Exec) || v.Except[v.inodeID(slot)] {
		return nil
	}
	d := &trashDir{slot: slot, parent: parent, depth: parent.depth + 1}
	if entry := v.trash.entryOf(slot); entry != 0 {
		d.name = string(v.trash.record(entry).name)
	} else {
		entry, _ := v.entryTrie(parent.slot).ceil(v.directory(parent.slot).root, v.directory(slot).cookie)
		d.name = string(entryName(v.arenaOf(parent.slot).block(entry)))
	}
	// Below the path, a user learns only the names of directories that it could have listed.
	if !v.onPath(parent, d.name) || parent.depth >= len(v.Path) && parent.slot != 0 && !v.knowsNames && !v.mayOrOwns(parent.slot, posix.Read) {
		return nil
	}
	return d
}

func (v *trashView) mayOrOwns(slot, mask uint32) bool {
	return v.Cred.Owns(v.perms(slot)) || v.may(slot, &v.Cred, mask)
}
