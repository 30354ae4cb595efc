package state

import (
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// Admit returns the result that the command would have, and also refuses a restore that would give
// its caller more than its own system calls could. Only the leader checks that, so logs replay as they
// were written. The reason may be empty.
func (c *Untrash) Admit(s *State) (kind proto.Kind, reason string) {
	entry, _, kind := c.check(&s.tables)
	if kind != proto.OK {
		return kind, ""
	}
	r, cred := s.trash.record(entry), &c.Cred
	switch {
	case grantsPrivilege(&s.tables, r.slot, cred):
		return proto.NotPermitted, "it is a device or a privileged program that you could not create; ask root"
	case !mayMoveOut(&s.tables, &r, cred):
		return proto.Access, "you may not move it out of the directory that it was in; ask root"
	case s.nlink(r.slot) > 0 && r.uid != cred.UID && !cred.Owns(s.perms(r.slot)) && !s.may(r.slot, cred, posix.Read|posix.Write):
		// As with fs.protected_hardlinks. The file's other names may be out of the caller's reach.
		return proto.NotPermitted, "it is a hard link to another user's file; ask its owner or root"
	}
	return proto.OK, ""
}

// grantsPrivilege reports whether an inode gives access to a device, an ID or capabilities that the
// caller could not give to a file of its own.
func grantsPrivilege(t *tables, slot uint32, cred *Cred) bool {
	if cred.Has(proto.PrivilegeOwner) {
		return false
	}
	switch n := t.perms(slot); n.Type() {
	case posix.TypeBlock:
		return true
	case posix.TypeChar:
		return t.attr(slot).Rdev != 0 // anybody may create an overlay whiteout
	case posix.TypeRegular:
		_, capability := t.findXattr(slot, capabilityName)
		return capability != 0 || n.Mode&posix.SetUID != 0 && n.UID != cred.UID ||
			n.Mode&setGIDExec == setGIDExec && (n.UID != cred.UID || !cred.InGroup(n.GID))
	}
	return false
}

// mayMoveOut checks the permissions that a rename needs at its source. The directory's owner could
// give itself those.
func mayMoveOut(t *tables, r *trashRecord, cred *Cred) bool {
	dir, ok := t.trash.inodeOrKept(r.parent)
	return !ok || cred.Owns(t.perms(dir)) ||
		t.may(dir, cred, posix.Write|posix.Exec) && cred.StickyAllows(t.perms(dir), t.perms(r.slot))
}
