package state

import "github.com/distrifs/distrifs/proto"

// OpRenameWhiteout is a Rename with Whiteout set. It has the same payload and needs feature level 5.
const OpRenameWhiteout Op = 40

// isFreeWhiteout reports whether a new inode is a whiteout that anyone may create. A whiteout is the
// character device 0:0, which opens nothing; overlayfs uses it to hide a name of a lower layer.
func (t *tables) isFreeWhiteout(mode, rdev uint32) bool {
	return t.level >= proto.FeatureLevel5 && mode&typeMask == typeChar && rdev == 0
}

// leaveWhiteout puts a whiteout at a name that a rename has just removed. It cannot fail: the
// rename has checked the permissions and freed the cookie.
func (s *State) leaveWhiteout(at *location, cred *Cred, now Time) {
	inherited := s.inherit(at.dir, cred, typeChar, 0)
	slot := s.newInode(inherited.mode, ownerKey{cred.UID, inherited.gid, s.volume(at.dir), 0}, now)
	s.inodes.mut(slot).nlink = 1
	s.receive(slot, inherited)
	s.preserveAbsence(slot)
	s.addEntry(at.dir, at.name, at.cookie, slot)
}
