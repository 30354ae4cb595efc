package state

import (
	"slices"

	"github.com/distrifs/distrifs/internal/acl"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// While an inode has a name in the live tree, a user needs its present permissions as well as those
// in the snapshot. Each directory on a path is checked so when it is searched. An inode that has been
// moved also needs search permission on the way to its new place. No command depends on any of this.

// isWithdrawn reports whether the live tree denies an access that the snapshot may allow. The mask 0
// asks only whether the caller can still reach the inode.
func (v view) isWithdrawn(cred *Cred, mask uint32) bool {
	t := v.t
	if cred.UID == 0 || v.version == nil || t.liveID(v.slot) == 0 {
		return false
	}
	who := *cred
	if who.Privileges&proto.VerifiedAccess != proto.VerifiedAccess {
		who.Privileges &= proto.Squashed
	}
	// With equal permissions, the check of the caller's kernel stands.
	if !t.may(v.slot, &who, mask) && !v.hasLivePermissions() {
		return true
	}
	parents := v.newParents()
	return len(parents) > 0 && !slices.ContainsFunc(parents, func(parent uint32) bool {
		return !slices.ContainsFunc(v.liveAncestry(parent), func(dir uint32) bool { return !t.may(dir, &who, posix.Exec) })
	})
}

// isWithdrawnInode is isWithdrawn for any id.
func (s *State) isWithdrawnInode(ino proto.InodeID, cred *Cred, mask uint32) bool {
	if cred.UID == 0 || !ino.InSnapshot() {
		return false
	}
	v, ok := s.view(ino)
	return ok && v.isWithdrawn(cred, mask)
}

// hasLivePermissions reports whether the mode, owners and ACL are those of the live inode.
func (v view) hasLivePermissions() bool {
	t, a, b := v.t, v.slot, v.data
	x, y := t.perms(a), t.perms(b)
	return x.Mode == y.Mode && x.UID == y.UID && x.GID == y.GID && slices.Equal(t.acl(a, acl.AccessXattr), t.acl(b, acl.AccessXattr))
}

// newParents returns the live directories of an inode that has none of its places in the snapshot
// any more. The inode must have a name.
func (v view) newParents() (parents []uint32) {
	t := v.t
	if v.version == nil || v.slot == v.rootSlot() {
		return nil
	}
	if t.inodes.get(v.slot).isDir() {
		if parent := t.directory(v.slot).parent; parent != v.version.parent {
			return []uint32{parent}
		}
		return nil
	}
	for _, name := range t.laterNames[v.slot] {
		if dir, ok := t.viewIn(v.snapshot, name.dir); ok {
			if e := t.entryAt(name.dir, dir.layers(), name.cookie); e != nil && entryInode(e) == v.slot {
				return nil
			}
		}
		parents = append(parents, name.dir)
	}
	if uint32(len(parents)) < t.nlink(v.slot) {
		return nil
	}
	return parents
}

func (v view) rootSlot() uint32 { return v.t.volumes.info(v.snapshot.Volume).Root.Slot() }

// liveAncestry returns a live directory and those above it, up to the root of the snapshot's volume.
func (v view) liveAncestry(dir uint32) []uint32 {
	dirs := []uint32{dir}
	for root := v.rootSlot(); dir != root && v.t.directory(dir).parent != dir; dirs = append(dirs, dir) {
		dir = v.t.directory(dir).parent
	}
	return dirs
}

// LiveDependencies returns the live inodes on which a user's access to an inode of a snapshot depends.
func (s *State) LiveDependencies(ino proto.InodeID) []proto.InodeID {
	v, ok := s.view(ino)
	if !ok || s.liveID(v.slot) == 0 {
		return nil
	}
	live := []proto.InodeID{s.inodeID(v.slot)}
	for _, parent := range slices.Compact(v.newParents()) {
		for _, dir := range v.liveAncestry(parent) {
			live = append(live, s.inodeID(dir))
		}
	}
	return live
}

// laterNames has, by slot, the entries that files have got since a snapshot saw them, because a file
// does not know its directories. It may have entries that no snapshot needs, and goes with the file's
// last version. It is derived, and a frozen copy does not read it.
type laterNames map[uint32][]entryPlace

type entryPlace struct {
	dir    uint32
	cookie uint64
}

// note follows the creation of an entry.
func (n laterNames) note(t *tables, slot uint32, at entryPlace) {
	if t.snapshots.hasVersions() && !t.inodes.get(slot).isDir() && t.snapshots.copyUpTo(slot, t.snapshots.last) != 0 {
		n[slot] = append(n[slot], at)
	}
}

func (n laterNames) forget(slot uint32, at entryPlace) {
	if n[slot] == nil {
		return
	}
	if n[slot] = slices.DeleteFunc(n[slot], func(name entryPlace) bool { return name == at }); len(n[slot]) == 0 {
		delete(n, slot)
	}
}

// rebuild fills the index from the versions of directories.
func (n laterNames) rebuild(t *tables) {
	found, listed := map[entryPlace]bool{}, uint32(0)
	t.snapshots.allVersions(func(_ uint32, v *version) {
		if !t.inodes.get(v.slot).isDir() || v.slot == listed {
			return
		}
		tr, live := t.entryTrie(v.slot), t.directory(v.slot).root
		candidates := v.changed
		if v.nlink == 0 { // every entry is new
			candidates, listed = live, v.slot
		}
		tr.walk(candidates, 0, func(candidate uint32) bool {
			at := entryPlace{v.slot, tr.key(candidate)}
			if entry, cookie := tr.ceil(live, at.cookie); entry != 0 && cookie == at.cookie && !found[at] {
				slot := entryInode(tr.block(entry))
				if n.note(t, slot, at); n[slot] != nil {
					found[at] = true
				}
			}
			return true
		})
	})
}
