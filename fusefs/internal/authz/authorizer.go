package authz

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/internal/acl"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// Authorizer is a backend that gets the master to permit what the kernel has permitted.
//
// The kernel checks every request before it sends it, but passes on only a user and a group. The
// master checks again, and would refuse whatever rests on a capability. Simply trusting the kernel
// is unsafe: it refreshes attributes before it checks mode bits, but it checks ownership (chmod,
// chown, utimes, ACLs, sticky directories) against the owner it has cached, however old. So a
// refused request is repeated with the privileges that the caller has over the present owner.
//
// The thread's credentials may not be those that the kernel has checked: overlayfs calls with the
// capabilities of its mounter, and not every ID mapping can be found. So the kernel's verdict stands
// against a refusal, unless it may rest on a previous owner.
type Authorizer struct {
	backend.Backend
	threads threadCache
	owners  Owners

	// IsRecent reports whether a mount without leases may still trust the attributes that the kernel has.
	IsRecent func(proto.InodeID) bool
}

// Owners knows what the kernel has cached; see coherence.Tracker.KnownAccess.
type Owners func(attr *client.Attr) (known posix.Inode, settled, modeMoved bool)

func errPreviousOwner(ino proto.InodeID) error {
	return backend.Stale("check the owner of", ino, "the kernel may have cached a previous owner")
}

// Identifier is a procfs.Identifier.
type Identifier interface {
	IDs(thread uint32) (uid, gid uint32, ok bool)
	Views(thread uint32, own procfs.Status) []procfs.Status
}

// New wraps a backend. status reads the credentials of a thread.
func New(b backend.Backend, status func(thread uint32) *procfs.Status, owners Owners, now func() time.Time) *Authorizer {
	return &Authorizer{Backend: b, owners: owners, threads: threadCache{now: now, read: status}}
}

// Identify prepares for requests that do not name their caller. It precedes all of them. The
// caller's IDs then come from its thread.
func (a *Authorizer) Identify(by Identifier) { a.threads.identifier = by }

// Guesses reports whether Identify was called.
func (a *Authorizer) Guesses() bool { return a.threads.identifier != nil }

// subjects finds the inodes whose ownership decides a request.
type subjects func(ctx context.Context, cred client.Cred) ([]client.Attr, error)

func (a *Authorizer) inode(ino proto.InodeID) subjects {
	return func(ctx context.Context, _ client.Cred) ([]client.Attr, error) {
		attr, err := a.GetAttr(ctx, ino)
		return []client.Attr{attr}, err
	}
}

// stickyEntries are the subjects of removing or replacing entries.
func (a *Authorizer) stickyEntries(entries ...backend.Entry) subjects {
	return func(ctx context.Context, cred client.Cred) (found []client.Attr, err error) {
		for _, e := range entries {
			dir, err := a.GetAttr(ctx, e.Dir)
			if err != nil {
				return nil, err
			}
			if dir.Mode&unix.S_ISVTX == 0 || dir.UID == cred.UID {
				continue
			}
			if attr, err := a.Backend.Find(ctx, cred, e.Dir, e.Name); err == nil {
				found = append(found, attr)
			} else if proto.KindOf(err) != proto.NotFound {
				return nil, err
			}
		}
		return found, nil
	}
}

// ThreadContext is the context of a request from a known thread.
type ThreadContext interface {
	Thread() uint32
}

func callerOf(ctx context.Context, cred *client.Cred) *fuse.Caller {
	caller := &fuse.Caller{Owner: fuse.Owner{Uid: cred.UID, Gid: cred.GID}}
	if c, ok := ctx.(ThreadContext); ok {
		caller.Pid = c.Thread()
	}
	return caller
}

// capableOver reports whether the caller has capabilities over the subjects as they are now. For a
// caller that cannot be inspected, the kernel's verdict stands if the kernel knows the present
// owners. Otherwise the error is Stale, on which the kernel resolves the path and checks again.
func (a *Authorizer) capableOver(ctx context.Context, cred client.Cred, status *procfs.Status, check ownership) (bool, error) {
	trusted := check.byKernel
	if status.Has(check.waivedBy) == procfs.No && !trusted {
		return false, nil
	}
	attrs, err := check.of(ctx, cred)
	if err != nil {
		return false, err
	}
	for i := range attrs {
		attr := &attrs[i]
		switch known, settled, _ := a.owners(attr); {
		case status.HasOver(check.waivedBy, attr.UID, attr.GID) == procfs.Yes, trusted && settled:
		case status != nil && !(trusted && status.Ambiguous):
			return false, nil
		case known.Mode == 0 || known.UID != attr.UID || known.GID != attr.GID:
			return false, errPreviousOwner(attr.Inode)
		}
	}
	return len(attrs) > 0, nil
}

// ownership describes the ownership check of a request. The zero value means that it has none.
type ownership struct {
	waivedBy procfs.CapabilitySet
	of       subjects
	byKernel bool // the request shows that the caller has passed it there
}

// checked describes a check that the kernel makes before it sends the request.
func checked(waivedBy procfs.CapabilitySet, of subjects) ownership {
	return ownership{waivedBy, of, true}
}

// run calls op, and again if the master refuses a caller who has more rights than cred says.
func (a *Authorizer) run(ctx context.Context, cred client.Cred, check ownership, op func(client.Cred) error) error {
	refusal := op(cred)
	if refusal == nil || cred.UID == 0 {
		return refusal
	}
	if kind := proto.KindOf(refusal); kind != proto.Access && kind != proto.NotPermitted {
		return refusal
	}
	status := a.threads.refresh(callerOf(ctx, &cred))
	raised := withStatus(cred, status)
	raised.Privileges |= proto.PrivilegeAccess
	if check.of != nil {
		capable, err := a.capableOver(ctx, raised, status, check)
		if err != nil {
			return err
		}
		if capable {
			raised.Privileges |= proto.PrivilegeOwner
		}
	}
	if raised.Privileges == cred.Privileges && slices.Equal(raised.Groups, cred.Groups) {
		return refusal
	}
	return op(raised)
}

// authorized is run for an operation with a result.
func authorized[T any](ctx context.Context, a *Authorizer, cred client.Cred, check ownership, op func(client.Cred) (T, error)) (result T, err error) {
	err = a.run(ctx, cred, check, func(cred client.Cred) (err error) {
		result, err = op(cred)
		return err
	})
	return result, err
}

// keepingSetGID prepares cred for a mode in which the kernel has left the set-group-ID bit, given
// the group of ino. The master clears the bit silently, so there is no refusal to react to.
func (a *Authorizer) keepingSetGID(ctx context.Context, cred client.Cred, ino proto.InodeID, mode uint32) (client.Cred, error) {
	return a.mayKeepSetGID(ctx, cred, mode, checked(procfs.CapFSetID, a.inode(ino)))
}

func (a *Authorizer) mayKeepSetGID(ctx context.Context, cred client.Cred, mode uint32, check ownership) (client.Cred, error) {
	if cred.UID == 0 || mode&unix.S_ISGID == 0 {
		return cred, nil
	}
	status := a.threads.refresh(callerOf(ctx, &cred))
	cred = withStatus(cred, status)
	check.byKernel = check.byKernel && a.Guesses() // kernels without ID mapping may leave the bit unchecked
	capable, err := a.capableOver(ctx, cred, status, check)
	if capable {
		cred.Privileges |= proto.PrivilegeSetID
	}
	return cred, err
}

// keepingPresentSetGID is keepingSetGID for a request that may clear the bit as a side effect. A
// caller that cannot be inspected keeps it only if cred arrives with the kernel's consent.
func (a *Authorizer) keepingPresentSetGID(ctx context.Context, cred client.Cred, ino proto.InodeID) (client.Cred, error) {
	consent := cred.Privileges&proto.PrivilegeSetID != 0
	mayKeep := consent
	cred.Privileges &^= proto.PrivilegeSetID
	if cred.UID == 0 {
		return cred, nil
	}
	if capable := a.threads.of(callerOf(ctx, &cred)).Has(procfs.CapFSetID); capable != procfs.Unknown {
		mayKeep = capable == procfs.Yes || consent && a.Guesses()
	}
	if !mayKeep {
		return cred, nil
	}
	attr, err := a.GetAttr(ctx, ino)
	if err != nil {
		return cred, err
	}
	return a.mayKeepSetGID(ctx, cred, attr.Mode, ownership{procfs.CapFSetID, a.inode(ino), consent})
}

// SetAttr implements backend.Backend.
func (a *Authorizer) SetAttr(ctx context.Context, cred client.Cred, ino proto.InodeID, set client.SetAttr) (_ client.Attr, err error) {
	check := checked(waiverOf(&set), a.inode(ino))
	if set.Size == nil && !set.DropSetIDs && !set.DropCapability { // those are part of a write
		if exact, err := a.review(ctx, cred, ino, &set); err != nil {
			return client.Attr{}, err
		} else if exact != nil {
			return a.Backend.SetAttr(ctx, *exact, ino, set)
		}
	}
	switch {
	case check.waivedBy == procfs.CapChown:
		cred, err = a.keepingPresentSetGID(ctx, cred, ino)
	case set.Mode != nil:
		cred, err = a.keepingSetGID(ctx, cred, ino, *set.Mode)
	case set == client.SetAttr{DropSetIDs: true}:
		return a.dropSetIDs(ctx, cred, ino)
	case set.Size != nil && !set.DropSetIDs && cred.UID != 0:
		cred.Privileges |= proto.PrivilegeSetID
	}
	if err != nil {
		return client.Attr{}, err
	}
	return authorized(ctx, a, cred, check, func(cred client.Cred) (client.Attr, error) {
		return a.Backend.SetAttr(ctx, cred, ino, set)
	})
}

// dropSetIDs differs from other requests in that the kernel may have checked nothing (see
// clearSetIDs in package fusefs), so only a capability that can be verified raises the caller's privileges.
func (a *Authorizer) dropSetIDs(ctx context.Context, cred client.Cred, ino proto.InodeID) (client.Attr, error) {
	if status := a.threads.of(callerOf(ctx, &cred)); status != nil && cred.UID != 0 {
		capable, err := a.capableOver(ctx, cred, status, ownership{waivedBy: procfs.CapFOwner, of: a.inode(ino)})
		if err != nil {
			return client.Attr{}, err
		}
		if capable {
			cred.Privileges |= proto.PrivilegeAccess
		}
	}
	return a.Backend.SetAttr(ctx, cred, ino, client.SetAttr{DropSetIDs: true})
}

// Find implements backend.Backend.
func (a *Authorizer) Find(ctx context.Context, cred client.Cred, parent proto.InodeID, name string) (client.Attr, error) {
	return authorized(ctx, a, cred, ownership{}, func(cred client.Cred) (client.Attr, error) {
		return a.Backend.Find(ctx, cred, parent, name)
	})
}

// Mkdir implements backend.Backend.
func (a *Authorizer) Mkdir(ctx context.Context, cred client.Cred, parent proto.InodeID, name string, mode uint32) (client.Attr, error) {
	return authorized(ctx, a, cred, ownership{}, func(cred client.Cred) (client.Attr, error) {
		return a.Backend.Mkdir(ctx, cred, parent, name, mode)
	})
}

// Mknod implements backend.Backend.
func (a *Authorizer) Mknod(ctx context.Context, cred client.Cred, parent proto.InodeID, name string, mode, rdev uint32) (client.Attr, error) {
	cred, err := a.keepingSetGID(ctx, cred, parent, mode)
	if err != nil {
		return client.Attr{}, err
	}
	if mode&unix.S_IFMT == unix.S_IFCHR && rdev == 0 { // an overlay whiteout needs no capability
		cred.Privileges |= proto.PrivilegeAccess
	}
	return authorized(ctx, a, cred, ownership{}, func(cred client.Cred) (client.Attr, error) {
		return a.Backend.Mknod(ctx, cred, parent, name, mode, rdev)
	})
}

// Symlink implements backend.Backend.
func (a *Authorizer) Symlink(ctx context.Context, cred client.Cred, parent proto.InodeID, name, target string) (client.Attr, error) {
	return authorized(ctx, a, cred, ownership{}, func(cred client.Cred) (client.Attr, error) {
		return a.Backend.Symlink(ctx, cred, parent, name, target)
	})
}

// Link implements backend.Backend.
func (a *Authorizer) Link(ctx context.Context, cred client.Cred, ino, parent proto.InodeID, name string) (client.Attr, error) {
	if err := a.reviewLink(ctx, cred, ino); err != nil {
		return client.Attr{}, err
	}
	return authorized(ctx, a, cred, ownership{}, func(cred client.Cred) (client.Attr, error) {
		return a.Backend.Link(ctx, cred, ino, parent, name)
	})
}

// Unlink implements backend.Backend.
func (a *Authorizer) Unlink(ctx context.Context, cred client.Cred, parent proto.InodeID, name string) error {
	return a.run(ctx, cred, checked(procfs.CapFOwner, a.stickyEntries(backend.Entry{Dir: parent, Name: name})), func(cred client.Cred) error {
		return a.Backend.Unlink(ctx, cred, parent, name)
	})
}

// Rmdir implements backend.Backend.
func (a *Authorizer) Rmdir(ctx context.Context, cred client.Cred, parent proto.InodeID, name string) error {
	return a.run(ctx, cred, checked(procfs.CapFOwner, a.stickyEntries(backend.Entry{Dir: parent, Name: name})), func(cred client.Cred) error {
		return a.Backend.Rmdir(ctx, cred, parent, name)
	})
}

// Rename implements backend.Backend.
func (a *Authorizer) Rename(ctx context.Context, cred client.Cred, parent proto.InodeID, name string, newParent proto.InodeID, newName string, flags uint32) ([2]proto.InodeID, error) {
	check := checked(procfs.CapFOwner, a.stickyEntries(backend.Entry{Dir: parent, Name: name}, backend.Entry{Dir: newParent, Name: newName}))
	return authorized(ctx, a, cred, check, func(cred client.Cred) ([2]proto.InodeID, error) {
		return a.Backend.Rename(ctx, cred, parent, name, newParent, newName, flags)
	})
}

func isTrustedXattr(name string) bool { return strings.HasPrefix(name, "trusted.") }

// GetXattr implements backend.Backend.
func (a *Authorizer) GetXattr(ctx context.Context, cred client.Cred, ino proto.InodeID, name string) ([]byte, error) {
	if isTrustedXattr(name) { // the kernel has required CAP_SYS_ADMIN
		cred.Privileges |= proto.PrivilegeAccess
	}
	return authorized(ctx, a, cred, ownership{}, func(cred client.Cred) ([]byte, error) {
		return a.Backend.GetXattr(ctx, cred, ino, name)
	})
}

// ListXattr shows trusted attributes to CAP_SYS_ADMIN, a check that the kernel leaves to us.
func (a *Authorizer) ListXattr(ctx context.Context, cred client.Cred, ino proto.InodeID) ([]string, error) {
	cred.Privileges |= proto.PrivilegeAccess
	names, err := a.Backend.ListXattr(ctx, cred, ino)
	if slices.ContainsFunc(names, isTrustedXattr) && !a.threads.capable(callerOf(ctx, &cred), procfs.CapSysAdmin) {
		names = slices.DeleteFunc(names, isTrustedXattr)
	}
	return names, err
}

// SetXattr implements backend.Backend.
func (a *Authorizer) SetXattr(ctx context.Context, cred client.Cred, ino proto.InodeID, name string, value []byte, flags uint32) (err error) {
	if acl.IsXattr(name) {
		if exact, err := a.review(ctx, cred, ino, nil); err != nil {
			return err
		} else if exact != nil {
			return a.Backend.SetXattr(ctx, *exact, ino, name, value, flags)
		}
	}
	if name == acl.AccessXattr {
		if cred, err = a.keepingPresentSetGID(ctx, cred, ino); err != nil {
			return err
		}
	}
	return a.run(ctx, cred, checked(procfs.CapFOwner, a.inode(ino)), func(cred client.Cred) error {
		return a.Backend.SetXattr(ctx, cred, ino, name, value, flags)
	})
}

// RemoveXattr implements backend.Backend.
func (a *Authorizer) RemoveXattr(ctx context.Context, cred client.Cred, ino proto.InodeID, name string) error {
	if acl.IsXattr(name) {
		if exact, err := a.review(ctx, cred, ino, nil); err != nil {
			return err
		} else if exact != nil {
			return a.Backend.RemoveXattr(ctx, *exact, ino, name)
		}
	}
	if name == proto.CapabilityXattr { // the kernel removes it in the name of whoever changes the file
		cred.Privileges |= proto.PrivilegeAccess
	}
	return a.run(ctx, cred, checked(procfs.CapFOwner, a.inode(ino)), func(cred client.Cred) error {
		return a.Backend.RemoveXattr(ctx, cred, ino, name)
	})
}

// OpenInode implements backend.Backend.
func (a *Authorizer) OpenInode(ctx context.Context, cred client.Cred, ino proto.InodeID, flags uint32) (_ backend.File, err error) {
	switch {
	case flags&unix.O_TRUNC == 0 || cred.Privileges == 0:
	case a.threads.capable(callerOf(ctx, &cred), procfs.CapFSetID):
		cred.Privileges |= proto.PrivilegeSetID
	default: // for a capability in another namespace, the kernel has the mount clear the other bits
		if cred, err = a.keepingPresentSetGID(ctx, cred, ino); err != nil {
			return nil, err
		}
	}
	return authorized(ctx, a, cred, ownership{}, func(cred client.Cred) (backend.File, error) {
		return a.Backend.OpenInode(ctx, cred, ino, flags)
	})
}

// CreateInode may find that another mount has just created the file. The kernel has checked only
// the directory, so the master opens that file without privileges. If it refuses, Stale makes the
// kernel look the file up and check it.
func (a *Authorizer) CreateInode(ctx context.Context, cred client.Cred, parent proto.InodeID, name string, mode, flags uint32) (backend.File, error) {
	cred, err := a.keepingSetGID(ctx, cred, parent, mode)
	if err != nil {
		return nil, err
	}
	return authorized(ctx, a, cred, ownership{}, func(cred client.Cred) (backend.File, error) {
		f, err := a.Backend.CreateInode(ctx, cred, parent, name, mode, flags)
		if cred.Privileges != 0 && proto.KindOf(err) == proto.Access {
			if attr, missing := a.Backend.Find(ctx, cred, parent, name); missing == nil {
				return nil, backend.Stale("create", attr.Inode, "another client created it first")
			}
		}
		return f, err
	})
}

// CreateUnnamed implements backend.Backend.
func (a *Authorizer) CreateUnnamed(ctx context.Context, cred client.Cred, parent proto.InodeID, mode, flags uint32) (backend.File, error) {
	cred, err := a.keepingSetGID(ctx, cred, parent, mode)
	if err != nil {
		return nil, err
	}
	return authorized(ctx, a, cred, ownership{}, func(cred client.Cred) (backend.File, error) {
		return a.Backend.CreateUnnamed(ctx, cred, parent, mode, flags)
	})
}
