package state

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// An inode differs between two snapshots only if it has a version from the older one up to, but not
// including, the newer one. A diff first visits those inodes, in order of slots, which the freeing of
// other snapshots does not disturb. That finds every change of a directory. Other inodes do not know
// their names, so if some were modified, a walk of the tree follows until it has met them all.
//
// The live tree is like a snapshot that is newer than all others, except that it may change between
// two steps. The count of modified names may then be wrong, so a walk goes on to its end.

// LiveTree stands for the volume as it is now, at either end of a Diff.
const LiveTree proto.SnapshotID = math.MaxUint32

// ChangeKind is what has happened between two snapshots.
type ChangeKind uint8

// The kinds. A rename is a removal and an addition of one inode.
const (
	Removed  ChangeKind = 1 + iota // a name that only the first snapshot has for the inode
	Added                          // likewise the second
	Modified                       // a name, in the second, of an inode that differs
)

// Change is one difference between two snapshots.
type Change struct {
	Kind     ChangeKind
	Path     string        // below the volume's root, which is "."
	Parent   proto.InodeID // in the snapshot that has the name; 0 for the root
	Old, New Attr          // of the inode in each snapshot; zero where it does not exist

	Data, Xattrs     bool          // Modified: these differ
	OwnPolicy        bool          // Added: it has another policy than it would inherit
	Recovered        bool          // the live file's last change was a RecoverLength or a DiscardUnsynced
	Live, LiveParent proto.InodeID // in the live tree; 0 if it has no name there
}

// Diff is the position of a comparison of two snapshots of one volume. It may come from a client.
type Diff struct {
	From, To proto.SnapshotID // From 0 is an empty directory
	Exact    bool             // other flags and more names count as modifications

	Walking bool   // the versions have been visited
	Slot    uint32 // of the next inode with versions, or of the directory being walked
	Cookie  uint64 // of the next entry there; 0: the inode has not been looked at
	Unnamed uint64 // names of modified inodes that the walk has yet to find

	search *chunkSearch
}

// differ is one step of a Diff.
type differ struct {
	*tables
	*Diff
	from, to     *SnapshotInfo
	older, newer proto.SnapshotID
	root         uint32
	budget       int
	emit         func(Change)
	paths        map[proto.InodeID]string // of directories
}

// Step does a bounded part of the work. NotFound: a snapshot is not ready, or not of the volume.
// Invalid: the position is not one that Step has left. Busy: it has been removed from the live
// tree.
func (d *Diff) Step(s *State, volume uint32, emit func(Change)) (done bool, kind proto.Kind) {
	find := func(id proto.SnapshotID) *SnapshotInfo {
		if id == LiveTree && s.volumes.isLive(volume) {
			return &SnapshotInfo{ID: LiveTree, Volume: volume}
		}
		return s.snapshots.ready(id)
	}
	f := differ{
		tables: &s.tables, Diff: d, from: find(d.From), to: find(d.To), emit: emit,
		older: min(d.From, d.To), newer: max(d.From, d.To), budget: s.limits.snapshotBatch, paths: map[proto.InodeID]string{},
	}
	switch {
	case f.to == nil || f.to.Volume != volume, d.From != 0 && (f.from == nil || f.from.Volume != volume):
		return false, proto.NotFound
	case d.Slot > math.MaxInt32:
		return false, proto.Invalid
	}
	f.root = s.volumes.info(volume).Root.Slot()
	if d.Walking {
		return f.walk()
	}
	if d.From == 0 || f.visitVersions() {
		d.Walking, d.Slot, d.Cookie = true, f.root, 0
		return d.From != 0 && d.Unnamed == 0, proto.OK
	}
	return false, proto.OK
}

// find is viewIn, but the view has no snapshot if the inode is not there.
func (f *differ) find(snapshot *SnapshotInfo, slot uint32) view {
	if snapshot != nil {
		if v, ok := f.viewIn(snapshot, slot); ok {
			return v
		}
	}
	return view{}
}

func (f *differ) isDir(v view) bool { return v.snapshot != nil && f.inodes.get(v.data).isDir() }

// visitVersions merges the lists of the snapshots in between that may cover inodes of the volume.
func (f *differ) visitVersions() (done bool) {
	var heads []*version
	first, _ := f.snapshots.index(f.older)
	end, _ := f.snapshots.index(f.newer)
	for _, s := range f.snapshots.list[first:end] {
		if f.volumes.encloses(s.Volume, f.to.Volume) || f.volumes.encloses(f.to.Volume, s.Volume) {
			if i := f.snapshots.listedFrom(s.ID, f.Slot); i != 0 {
				heads = append(heads, f.snapshots.version(i))
			}
		}
	}
	for len(heads) > 0 && f.budget > 0 {
		f.budget -= 1 + len(heads)/64
		slot := slices.MinFunc(heads, func(a, b *version) int { return cmp.Compare(a.slot, b.slot) }).slot
		if slot != f.Slot {
			f.Slot, f.Cookie = slot, 0
		}
		if !f.visit() {
			return false
		}
		f.Slot, f.Cookie = slot+1, 0
		rest := heads[:0]
		for _, v := range heads {
			if v.slot != slot {
				rest = append(rest, v)
			} else if i := f.snapshots.listedFrom(v.snapshot, f.Slot); i != 0 {
				rest = append(rest, f.snapshots.version(i))
			}
		}
		heads = rest
	}
	return len(heads) == 0
}

// visit compares the inode at Slot, and reports whether it got to the end.
func (f *differ) visit() (done bool) {
	was, is := f.find(f.from, f.Slot), f.find(f.to, f.Slot)
	if f.Cookie == 0 {
		f.Cookie = 1
		if c, differs := f.compare(was, is); differs && !f.isDir(is) {
			f.Unnamed += uint64(c.New.Nlink)
		} else if differs {
			if c.Path = f.path(is); is.slot != f.root {
				parent, _ := is.place()
				c.Parent, c.LiveParent = is.id(parent), f.liveID(parent)
			}
			f.emit(c)
		}
	}
	var wasLayers, isLayers, candidates []uint32
	if f.isDir(was) {
		wasLayers = was.layers()
	}
	if f.isDir(is) {
		isLayers = is.layers()
	}
	if f.isDir(was) && f.isDir(is) {
		f.snapshots.eachVersion(f.Slot, f.older, func(_ uint32, v *version) bool {
			if v.snapshot < f.newer && v.changed != 0 {
				candidates = append(candidates, v.changed)
			}
			return v.snapshot < f.newer
		})
	} else {
		candidates = slices.Concat(wasLayers, isLayers)
	}
	done = true
	f.eachEntry(f.Slot, candidates, f.Cookie, math.MaxInt64, func(_ []byte, cookie uint64) bool {
		a, b := f.entryAt(f.Slot, wasLayers, cookie), f.entryAt(f.Slot, isLayers, cookie)
		if a == nil || b == nil || entryInode(a) != entryInode(b) || !bytes.Equal(entryName(a), entryName(b)) {
			f.emitEntry(Removed, was, a)
			f.emitEntry(Added, is, b)
		}
		f.Cookie, f.budget = cookie+1, f.budget-1
		done = f.budget > 0
		return done
	})
	return done
}

// walk goes through the second snapshot depth first. It needs no stack, because a directory knows
// its place in its parent.
func (f *differ) walk() (done bool, kind proto.Kind) {
	for f.budget > 0 {
		dir, next := f.find(f.to, f.Slot), uint32(0)
		if !f.isDir(dir) && f.To == LiveTree {
			return false, proto.Busy
		} else if !f.isDir(dir) {
			return false, proto.Invalid
		}
		f.eachEntry(dir.slot, dir.layers(), f.Cookie, math.MaxInt64, func(e []byte, cookie uint64) bool {
			f.Cookie, f.budget = cookie+1, f.budget-1
			if entryInode(e) != 0 {
				f.meet(dir, e)
			}
			if uint32(e[5])<<12 == typeDir {
				next = entryInode(e)
			}
			return next == 0 && f.budget > 0
		})
		switch {
		case f.from != nil && f.Unnamed == 0 && f.newer != LiveTree:
			return true, proto.OK
		case next != 0:
			f.Slot, f.Cookie = next, 0
		case f.budget <= 0:
		case dir.slot == f.root:
			return true, proto.OK
		default:
			f.Slot, f.Cookie = dir.place()
			f.Cookie, f.budget = f.Cookie+1, f.budget-1
		}
	}
	return false, proto.OK
}

// meet handles an entry that the walk has found.
func (f *differ) meet(dir view, e []byte) {
	slot := entryInode(e)
	if f.search != nil {
		f.searchFile(dir, e)
		return
	}
	if f.from == nil {
		f.emitEntry(Added, dir, e)
		return
	}
	if i := f.snapshots.versionFrom(slot, f.older); i == 0 || f.snapshots.version(i).snapshot >= f.newer || uint32(e[5])<<12 == typeDir {
		return
	}
	if c, differs := f.compare(f.find(f.from, slot), f.find(f.to, slot)); differs {
		f.Unnamed -= min(f.Unnamed, 1)
		f.emitAt(c, dir, e)
	}
}

func (f *differ) describe(kind ChangeKind, slot uint32, was, is view) Change {
	c := Change{Kind: kind, Live: f.liveID(slot), Recovered: f.inSet(f.recovered, slot)}
	if was.snapshot != nil {
		c.Old = was.attr()
	}
	if is.snapshot != nil {
		c.New = is.attr()
	}
	return c
}

// emitEntry does nothing for a nil entry.
func (f *differ) emitEntry(kind ChangeKind, dir view, e []byte) {
	if e != nil {
		slot := entryInode(e)
		is := f.find(f.to, slot)
		c := f.describe(kind, slot, f.find(f.from, slot), is)
		c.OwnPolicy = kind == Added && is.hasOwnPolicy(dir)
		f.emitAt(c, dir, e)
	}
}

func (f *differ) emitAt(c Change, dir view, e []byte) {
	c.Path, c.Parent, c.LiveParent = joinName(f.path(dir), entryName(e)), dir.id(dir.slot), f.liveID(dir.slot)
	f.budget -= len(c.Path) / 256
	f.emit(c)
}

func (t *tables) liveID(slot uint32) proto.InodeID {
	if t.inodes.get(slot).mode == 0 || t.nlink(slot) == 0 {
		return 0
	}
	return t.inodeID(slot)
}

// compare describes an inode that both snapshots have. A rename does not count.
func (f *differ) compare(was, is view) (c Change, differs bool) {
	if was.snapshot == nil || is.snapshot == nil || was.data == is.data {
		return c, false
	}
	c = f.describe(Modified, is.slot, was, is)
	c.Data = c.New.Mode&typeMask == typeFile && (c.Old.Size != c.New.Size || !f.sameChunks(was.data, is.data))
	c.Xattrs = !f.sameXattrs(was.data, is.data)
	return c, c.Data || c.Xattrs || f.Exact && (c.Old.Flags != c.New.Flags || c.Old.Nlink < c.New.Nlink) ||
		c.Old.Mode != c.New.Mode || c.Old.UID != c.New.UID || c.Old.GID != c.New.GID || c.Old.Mtime != c.New.Mtime
}

// sameChunks compares two files by their committed chunks. No chunk of a snapshot is overwritten.
func (f *differ) sameChunks(a, b uint32) bool {
	for index := uint64(0); ; index++ {
		x, at := f.committedFrom(a, index)
		y, other := f.committedFrom(b, index)
		if x != y || at != other || x == 0 {
			return x == y && at == other
		}
		index, f.budget = at, f.budget-1
	}
}

// committedFrom returns the slot and index of a file's first committed chunk from an index on, or
// zeros. It follows references.
func (t *tables) committedFrom(file uint32, index uint64) (slot uint32, at uint64) {
	for index <= t.config.LastChunk() {
		if slot = t.chunkFrom(t.inodes.get(file).content, index); slot == 0 {
			break
		}
		switch c := t.chunks.get(slot); {
		case c.reference():
			return c.target(), c.index()
		case c.committed():
			return slot, c.index()
		default:
			index = c.index() + 1
		}
	}
	return 0, 0
}

func (t *tables) sameXattrs(a, b uint32) bool {
	x, y := t.xattrs(a), t.xattrs(b)
	first, second := t.arenaOf(a), t.arenaOf(b)
	for x != 0 && y != 0 {
		p, q := first.block(x), second.block(y)
		if !bytes.Equal(xattrName(p), xattrName(q)) || !bytes.Equal(first.xattrValue(nil, x), second.xattrValue(nil, y)) {
			return false
		}
		x, y = xattrNext(p), xattrNext(q)
	}
	return x == y
}

// path returns that of a directory in its snapshot.
func (f *differ) path(dir view) string {
	id := dir.id(dir.slot)
	if known, ok := f.paths[id]; ok {
		return known
	}
	var names [][]byte
	for ; dir.slot != f.root; f.budget-- {
		parent, cookie := dir.place()
		dir = f.find(dir.snapshot, parent)
		names = append(names, entryName(f.entryAt(dir.slot, dir.layers(), cookie)))
	}
	if slices.Reverse(names); len(names) == 0 {
		return "."
	}
	f.paths[id] = string(bytes.Join(names, []byte("/")))
	return f.paths[id]
}

func joinName(dir string, name []byte) string {
	if dir == "." {
		return string(name)
	}
	return dir + "/" + string(name)
}
