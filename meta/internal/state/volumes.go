package state

import (
	"iter"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/proto"
)

// A volume is a directory tree whose inodes all carry its id, so that one comparison tells whether
// an inode is in the tree. Volume 0 is the whole filesystem. Volumes nest. A volume ends with
// its root directory, but its record stays, because open files may be in it. No id is used twice.
// All names of an inode are in one volume, and an inode only ever moves to a volume that is nested
// in its present one, or out of one that has been removed or dissolved: what a live volume
// contains, it contains for good.

// Limits of volumes.
const (
	MaxVolumes      = 1 << 20
	MaxVolumeInodes = 10_000_000 // names in a tree that becomes a volume; Apply blocks meanwhile
)

// volumeRecord is a volume other than 0. A checkpoint has only the parent; the root is derived.
type volumeRecord struct {
	root   proto.InodeID // 0: removed
	parent uint32
}

func (v *volumeRecord) freeLink() *uint32 { return &v.parent } // no record is ever freed

// volumeTree holds the volumes by id.
type volumeTree struct {
	slab[volumeRecord, *volumeRecord]
}

// Volume describes a volume.
type Volume struct {
	ID     uint32
	Parent uint32        // the volume that it is nested in; 0 for volume 0 too
	Root   proto.InodeID // 0: the volume has been removed
}

func (t *tables) volume(slot uint32) uint32 { return t.owner(t.inodes.get(slot)).volume }

func (e editor) putVolume(volume uint32) {
	if key := e.t.owner(e.t.inodes.get(e.slot)); key.volume != volume {
		key.volume = volume
		e.putOwner(key)
	}
}

// encloses reports whether inner is the volume outer or is nested in it.
func (t *volumeTree) encloses(outer, inner uint32) bool {
	for outer != 0 && inner != 0 && inner != outer {
		inner = t.get(inner).parent
	}
	return outer == 0 || inner == outer
}

// info describes a volume that exists or has existed.
func (t *volumeTree) info(id uint32) Volume {
	if id == 0 {
		return Volume{Root: proto.RootInode}
	}
	v := t.get(id)
	return Volume{ID: id, Parent: v.parent, Root: v.root}
}

// isLive reports whether an id names a volume that has not been removed.
func (t *volumeTree) isLive(id uint32) bool {
	return id < t.length && t.info(id).Root != 0
}

// outward yields a volume and then those that enclose it, the last of which is 0.
func (t *volumeTree) outward(id uint32) iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		for yield(id) && id != 0 {
			id = t.get(id).parent
		}
	}
}

// innermostLive returns a volume, or if that has been removed the innermost live one around it.
func (t *volumeTree) innermostLive(id uint32) uint32 {
	for !t.isLive(id) {
		id = t.info(id).Parent
	}
	return id
}

// removeVolume runs when a volume's root loses its name, and drops the volume's settings. The
// setting of the trash stays, because the root may be in the trash.
func (t *tables) removeVolume(id uint32) {
	t.volumes.mut(id).root = 0
	t.quotas.forget(id)
	t.mirrors.forget(id)
	t.forgetSchedules(id)
	t.dropVolumeLocks(func(l SetVolumeLock) bool { return l.Volume == id })
}

// holdsSettings reports whether an entry is the root of a volume with a quota, a snapshot schedule
// or a trash of its own. A new directory of that name would have none.
func holdsSettings(s *State, l *location) bool {
	id := s.volume(l.inode)
	if id == s.volume(l.dir) {
		return false
	}
	trash, trashOf := s.trash.setting(id)
	return s.quotas.has(id) || len(s.SchedulesOf(id)) > 0 || trashOf == id && trash.Keep > 0
}

// EndsSettings reports whether an Unlink or a Rename is aimed at a directory that holds settings. As
// for a mount point, the caller's permissions count first, and the directory's entries do not. Apply
// does not ask this, because the logged command is the same when the removal is deliberate.
func EndsSettings(s *State, c Command) bool {
	switch c := c.(type) {
	case *Unlink:
		if c.Dir {
			l, _ := s.locate(c.Parent, c.Name, &c.Cred)
			return l.entry != 0 && holdsSettings(s, &l) && s.mayTake(&l, &c.Cred, true) == proto.OK
		}
	case *Rename:
		if to, _ := s.locate(c.NewParent, c.NewName, &c.Cred); !c.Exchange && to.entry != 0 && holdsSettings(s, &to) {
			from, _ := s.locate(c.Parent, c.Name, &c.Cred)
			kind := c.check(&s.tables, &from, &to)
			return from.inode != to.inode && (kind == proto.OK || kind == proto.NotEmpty || kind == proto.Busy)
		}
	}
	return false
}

// RemovedBy returns the path that an Unlink has removed or a Rename has replaced, and the caller.
func RemovedBy(s *State, c Command) (path string, uid uint32) {
	var name EntryName
	switch c := c.(type) {
	case *Unlink:
		name, uid = EntryName{c.Parent, c.Name}, c.Cred.UID
	case *Rename:
		name, uid = EntryName{c.NewParent, c.NewName}, c.Cred.UID
	}
	dir, _ := s.PathBelow(proto.RootInode, name.Parent)
	return dir + "/" + string(name.Name), uid
}

// Volume describes a volume, which may have been removed. ok is false for an id never issued.
func (s *State) Volume(id uint32) (v Volume, ok bool) {
	if id >= s.volumes.length {
		return Volume{}, false
	}
	return s.volumes.info(id), true
}

// VolumeOf describes the innermost volume of an inode. ok is false if the inode does not exist.
func (s *State) VolumeOf(ino proto.InodeID) (v Volume, ok bool) {
	slot, ok := s.inode(ino)
	if !ok {
		return Volume{}, false
	}
	return s.volumes.info(s.volume(slot)), true
}

// Encloses reports whether inner is the volume outer or is nested in it.
func (s *State) Encloses(outer, inner uint32) bool {
	return inner < s.volumes.length && s.volumes.encloses(outer, inner)
}

// Volumes yields the volumes that have not been removed, in order of ids, starting at from.
func (s *State) Volumes(from uint32) iter.Seq[Volume] {
	return func(yield func(Volume) bool) {
		for id := from; id < s.volumes.length; id++ {
			if v := s.volumes.info(id); v.Root != 0 && !yield(v) {
				return
			}
		}
	}
}

// InVolume reports whether an inode exists, and whether it is in a volume or one nested in it.
func (s *State) InVolume(ino proto.InodeID, volume uint32) (exists, inside bool) {
	if ino.InSnapshot() { // an enclosing volume's snapshot may show the inode in a place that was outside
		own, exists := s.snapshotVolume(ino)
		return exists, exists && s.volumes.encloses(volume, own)
	}
	slot, exists := s.inode(ino)
	return exists, exists && s.volumes.encloses(volume, s.volume(slot))
}

// IsVolumeRoot reports whether an inode is the root directory of a volume.
func (s *State) IsVolumeRoot(ino proto.InodeID) bool {
	slot, ok := s.inode(ino)
	return ok && s.inodes.get(slot).isDir() &&
		(ino == proto.RootInode || s.volume(slot) != s.volume(s.directory(slot).parent))
}

// PathBelow returns the path from the directory top down to the directory dir, with a slash before
// each name. ok is false unless dir is top or lies below it.
func (s *State) PathBelow(top, dir proto.InodeID) (path string, ok bool) {
	slot, kind := s.dirSlot(dir, &Cred{})
	if kind != proto.OK {
		return "", false
	}
	var names []string
	for s.inodeID(slot) != top {
		d := s.directory(slot)
		if d.parent == slot || s.nlink(slot) == 0 {
			return "", false
		}
		entry, _ := s.entryTrie(d.parent).ceil(s.directory(d.parent).root, d.cookie)
		slot, names = d.parent, append(names, "/"+string(entryName(s.arenaOf(d.parent).block(entry))))
	}
	slices.Reverse(names)
	return strings.Join(names, ""), true
}

// walkVolume calls fn for the entries below a directory until it returns false. It does not enter
// the directories for which fn returns false for enter.
func (t *tables) walkVolume(top uint32, fn func(dir, slot uint32, name []byte) (enter, more bool)) {
	more := true
	for stack := []uint32{top}; more && len(stack) > 0; {
		dir := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		t.entryTrie(dir).walk(t.directory(dir).root, 0, func(entry uint32) bool {
			e := t.arenaOf(dir).block(entry)
			slot, enter := entryInode(e), false
			if enter, more = fn(dir, slot, entryName(e)); enter && t.inodes.get(slot).isDir() {
				stack = append(stack, slot)
			}
			return more
		})
	}
}

// partlyOutside returns the files below a directory that have names elsewhere too, ignoring nested
// volumes. ok is false if the tree is too large.
func (t *tables) partlyOutside(top uint32) (files map[uint32]uint16, ok bool) {
	files, volume, names := map[uint32]uint16{}, t.volume(top), 0
	t.walkVolume(top, func(_, slot uint32, _ []byte) (enter, more bool) {
		n := t.inodes.get(slot)
		if !n.isDir() && n.nlink > 1 {
			if files[slot]++; files[slot] == n.nlink {
				delete(files, slot)
			}
		}
		names++
		return n.isDir() && t.volume(slot) == volume, names <= t.limits.volumeInodes
	})
	return files, names <= t.limits.volumeInodes
}

// LinksOutside returns how many files below a directory also have a name outside it, and the
// relative paths of at most limit of them. It walks the tree.
func (s *State) LinksOutside(dir proto.InodeID, limit int) (count int, paths []string) {
	top, kind := s.dirSlot(dir, &Cred{})
	if kind != proto.OK {
		return 0, nil
	}
	files, ok := s.partlyOutside(top)
	if !ok {
		return 0, nil
	}
	count = len(files)
	names := map[uint32]string{} // of directories
	s.walkVolume(top, func(dir, slot uint32, name []byte) (enter, more bool) {
		if s.inodes.get(slot).isDir() {
			names[slot] = string(name)
		} else if files[slot] != 0 {
			delete(files, slot)
			path := string(name)
			for ; dir != top; dir = s.directory(dir).parent {
				path = names[dir] + "/" + path
			}
			paths = append(paths, path)
		}
		return s.volume(slot) == s.volume(top), len(paths) < min(limit, count)
	})
	return count, paths
}

// MakeVolume makes a directory the root of a volume, unless it is one, and answers with its
// attributes. It needs feature level 5. CrossDevice: a file in the tree has a name outside it, see
// LinksOutside. TooBig: the tree has more than MaxVolumeInodes names.
type MakeVolume struct {
	Directory proto.InodeID
	IfEmpty   bool // fail with NotEmpty if it has entries
}

func (*MakeVolume) Op() Op                     { return OpMakeVolume }
func (c *MakeVolume) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *MakeVolume) fields(f codec) codec     { return f.inode(&c.Directory).flag(&c.IfEmpty) }
func (c *MakeVolume) effects() Effects         { return Effects{SplitsVolume: !c.IfEmpty} }

func (c *MakeVolume) apply(s *State) Result {
	top, kind := s.dirSlot(c.Directory, &Cred{})
	switch {
	case kind != proto.OK:
		return Result{Kind: kind}
	case s.nlink(top) == 0:
		return Result{Kind: proto.NotFound}
	case s.IsVolumeRoot(c.Directory):
		return Result{Inode: c.Directory, Attr: s.attr(top)}
	case c.IfEmpty && s.directory(top).entries > 0:
		return Result{Kind: proto.NotEmpty}
	case s.volumes.live >= MaxVolumes:
		return Result{Kind: proto.NoSpace}
	}
	if files, ok := s.partlyOutside(top); !ok {
		return Result{Kind: proto.TooBig}
	} else if len(files) > 0 {
		return Result{Kind: proto.CrossDevice}
	}
	outer := s.volume(top)
	volume := s.volumes.alloc()
	*s.volumes.mut(volume) = volumeRecord{root: c.Directory, parent: outer}
	s.openUnseen(top).putVolume(volume)
	s.walkVolume(top, func(_, slot uint32, _ []byte) (enter, more bool) {
		label := s.volume(slot)
		if label == outer {
			s.openUnseen(slot).putVolume(volume)
		} else if label != volume {
			s.usage.nest(volume, label)
			s.volumes.mut(label).parent = volume
		}
		return label == outer, true
	})
	return Result{Inode: c.Directory, Attr: s.attr(top)}
}

// mayName reports whether a file may get a name in a directory. One that never had a name may move
// inward, because it may be older than the directory's volume.
func (t *tables) mayName(slot, dir uint32) bool {
	own, target := t.volume(slot), t.volume(dir)
	return own == target || t.inodes.get(slot).nlink == unnamed && t.volumes.encloses(own, target)
}

func (w *checkpointWriter) volumes(t *tables) {
	w.begin(sectionVolumes)
	for id := uint32(1); id < t.volumes.length; id++ {
		w.u32(t.volumes.get(id).parent)
		w.next()
	}
}

func (l *loader) loadVolume() {
	l.volumes.mut(l.volumes.alloc()).parent = l.u32()
	l.check(l.level >= 5 && l.volumes.live <= MaxVolumes, "too many volumes")
}

// afterVolumes checks that the volumes form a tree and that the inodes' labels agree with it, and
// finds the roots.
func (l *loader) afterVolumes() {
	count := l.volumes.live
	known := l.lastVolume <= count
	for id := uint32(1); id <= count; id++ {
		known = known && l.volumes.get(id).parent <= count
	}
	if l.check(known, "a reference to a volume that does not exist"); !known || count == 0 {
		return
	}
	reachedFrom := make([]uint32, count+1)
	for first := uint32(1); first <= count; first++ {
		at := first
		for ; at != 0 && reachedFrom[at] == 0; at = l.volumes.get(at).parent {
			reachedFrom[at] = first
		}
		l.check(at == 0 || reachedFrom[at] != first, "a volume inside itself")
	}
	root := proto.RootInode.Slot()
	l.check(l.volume(root) == 0, "the root directory is not in volume 0")
	l.walkVolume(root, func(dir, slot uint32, _ []byte) (enter, more bool) {
		if own, outer := l.volume(slot), l.volume(dir); own != outer {
			ok := own != 0 && l.inodes.get(slot).isDir() && *l.volumes.get(own) == volumeRecord{parent: outer}
			if l.check(ok, "an entry that leads out of its volume"); ok {
				l.volumes.mut(own).root = l.inodeID(slot)
			}
		}
		return true, l.err == nil
	})
}
