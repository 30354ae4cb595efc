package state

// OpRenameWhiteout is a Rename with Whiteout set. It has the same payload and needs feature level 5.
const OpRenameWhiteout Op = 40

// isFreeWhiteout reports whether a new inode is a whiteout that anyone may create. A whiteout is the
// character device 0:0, which opens nothing; overlayfs uses it to hide a name of a lower layer.
func (t *tables) isFreeWhiteout(mode, rdev uint32) bool {
	return t.level >= 5 && mode&typeMask == typeChar && rdev == 0
}

// leaveWhiteout puts a whiteout at a name that a rename has just removed. It cannot fail: the
// rename has checked the permissions and freed the cookie.
func (e editor) leaveWhiteout(at *location, cred *Cred, now Time) {
	inherited := e.t.inherit(e.slot, cred, typeChar, 0)
	whiteout := e.t.newInode(inherited.mode, ownerKey{cred.UID, inherited.gid, e.t.volume(e.slot), 0}, now)
	whiteout.receive(inherited)
	whiteout.addName(e.slot)
	e.addChild(at, whiteout)
}
