package authz

import (
	"context"
	"os"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// A call on a descriptor looks nothing up, so the kernel judges it by the owners and the mode that it
// has cached, however old. The master's check does not make up for that: it grants the user 0
// everything, and trusts the privileges that stand for the kernel's verdict.

// review precedes a request that is reserved for an inode's owner. If the kernel's verdict may be
// outdated, it returns a credential with only the rights that the caller has over the inode as it is
// now. It does the same for root if a set-group-ID bit is at stake, and otherwise returns nil. set is
// nil for a change of an ACL.
func (a *Authorizer) review(ctx context.Context, cred client.Cred, ino proto.InodeID, set *client.SetAttr) (*client.Cred, error) {
	caller, waivedBy, chmod := callerOf(ctx, &cred), waiverOf(set), set != nil && set.Mode != nil
	if cred.UID != 0 && a.IsRecent(ino) || a.threads.of(caller).HasGlobally(waivedBy|procfs.CapFOwner|procfs.CapFSetID) == procfs.Yes {
		return nil, nil
	}
	attr, err := a.GetAttr(ctx, ino)
	if err != nil {
		return nil, err
	}
	known, settled, _ := a.owners(&attr)
	clearsNewBits := waivedBy == procfs.CapChown && attr.Mode&^known.Mode&posix.SetIDs != 0
	if settled && !clearsNewBits && (cred.UID != 0 || attr.Mode&posix.SetGID == 0) {
		return nil, nil
	}
	status := a.threads.refresh(caller)
	if status == nil || status.Ambiguous {
		mayHaveOwned, groupCounts := cred.UID == known.UID || a.Guesses(), chmod || attr.Mode&posix.SetGID != 0
		if known.Mode != 0 && (mayHaveOwned && known.UID != attr.UID || groupCounts && known.GID != attr.GID) {
			return nil, errPreviousOwner(ino)
		}
		return nil, nil
	}
	present := posix.Inode{Mode: attr.Mode, UID: attr.UID, GID: attr.GID}
	rights, owner := rightsOver(present, cred, status, waivedBy), rightsOver(present, cred, status, procfs.CapFOwner)
	if set == nil && !owner.Owns(present) { // the master lets anybody remove an absent ACL
		return nil, proto.NotPermitted
	}
	if waivedBy == procfs.CapChown && rights.ModeAfterChown(present) != attr.Mode && !owner.Owns(present) {
		return nil, proto.Ref{Inode: ino}.E(proto.NotPermitted, "chown", "it would clear a set-ID bit")
	}
	before := rightsOver(known, cred, status, waivedBy)
	if chmod && known.Mode != 0 && before.Chmod(known, posix.SetGID) < rights.Chmod(present, posix.SetGID) {
		return nil, errPreviousOwner(ino) // the kernel may have taken that bit out of the request
	}
	return &client.Cred{UID: rights.UID, GID: rights.GID, Groups: rights.Groups, Privileges: rights.Privileges}, nil
}

// waiverOf returns the capability that stands in for ownership.
func waiverOf(set *client.SetAttr) procfs.CapabilitySet {
	if set != nil && (set.UID != nil || set.GID != nil) {
		return procfs.CapChown
	}
	return procfs.CapFOwner
}

// rightsOver turns a caller's capabilities over an inode into privileges. The user 0 becomes an
// ordinary one.
func rightsOver(n posix.Inode, cred client.Cred, status *procfs.Status, waivedBy procfs.CapabilitySet) *posix.Cred {
	rights := &posix.Cred{UID: cred.UID, GID: cred.GID, Groups: status.Groups}
	if cred.UID == 0 {
		rights.UID = procfs.NoID
	}
	if status.HasOver(waivedBy, n.UID, n.GID) == procfs.Yes || cred.UID == 0 && n.UID == 0 {
		rights.Privileges |= proto.PrivilegeOwner
	}
	if status.HasOver(procfs.CapFSetID, n.UID, n.GID) == procfs.Yes {
		rights.Privileges |= proto.PrivilegeSetID
	}
	if status.HasOver(procfs.CapDACOverride, n.UID, n.GID) == procfs.Yes {
		rights.Privileges |= proto.PrivilegeAccess
	}
	return rights
}

// reviewLink repeats the check of fs.protected_hardlinks, which the master does not make. The kernel
// skips it for the cached owner, and looks at the set-ID bits before it refreshes them.
func (a *Authorizer) reviewLink(ctx context.Context, cred client.Cred, ino proto.InodeID) error {
	caller := callerOf(ctx, &cred)
	if a.IsRecent(ino) || a.threads.of(caller).HasGlobally(procfs.CapFOwner) == procfs.Yes {
		return nil
	}
	attr, err := a.GetAttr(ctx, ino)
	if err != nil || attr.UID == cred.UID {
		return err
	}
	known, _, modeMoved := a.owners(&attr)
	if known.Mode != 0 && known.UID != attr.UID && (cred.UID == known.UID || a.Guesses()) {
		return errPreviousOwner(ino)
	}
	const setGIDExec = posix.SetGID | 0o010
	if !modeMoved || attr.Mode&posix.SetUID == 0 && attr.Mode&setGIDExec != setGIDExec {
		return nil
	}
	status := a.threads.refresh(caller)
	if status.HasOver(procfs.CapFOwner, attr.UID, attr.GID) == procfs.No && !status.Ambiguous && protectsHardLinks() {
		return proto.Ref{Inode: ino}.E(proto.NotPermitted, "link", "it is another user's set-ID file")
	}
	return nil
}

func protectsHardLinks() bool {
	setting, _ := os.ReadFile("/proc/sys/fs/protected_hardlinks")
	return string(setting) == "1\n"
}
