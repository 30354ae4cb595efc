package authz

import (
	"sync"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// Cred returns the credential of a request. The request carries neither supplementary groups nor
// capabilities, so they are looked up, except for root, which needs none.
func (a *Authorizer) Cred(caller *fuse.Caller, umask uint32) client.Cred {
	return a.credOf(a.threads.identify(caller, true), umask)
}

// RecentCred is a cheaper Cred, whose user and group may be as outdated as its other groups.
func (a *Authorizer) RecentCred(caller *fuse.Caller) client.Cred {
	return a.credOf(a.threads.identify(caller, false), 0)
}

// User is the UID of RecentCred.
func (a *Authorizer) User(caller *fuse.Caller) uint32 { return a.threads.identify(caller, false).Uid }

func (a *Authorizer) credOf(caller fuse.Caller, umask uint32) client.Cred {
	cred := client.Cred{UID: caller.Uid, GID: caller.Gid, Umask: umask}
	if caller.Uid == 0 {
		return cred
	}
	return withStatus(cred, a.threads.of(&caller))
}

// ExactCred is Cred for a request that the kernel has not checked, so it claims no privilege. exact
// is false if the master would still grant more than the kernel: the caller's groups, which can
// also deny, are unknown, or it has the user 0 without root's capabilities. A caller whose mapping
// or capabilities are in doubt gets unprivileged IDs, which serve only for what it has opened.
func (a *Authorizer) ExactCred(caller *fuse.Caller) (cred client.Cred, exact bool) {
	cred = client.Cred{UID: caller.Uid, GID: caller.Gid}
	status := a.threads.refresh(caller)
	if status == nil {
		return cred, false
	}
	if cred.Groups = status.Groups; caller.Uid == procfs.NoID {
		cred.UID, cred.GID = status.FSUID, status.FSGID
	}
	isRoot := status.HasGlobally(procfs.CapFOwner|procfs.CapDACOverride) == procfs.Yes
	if cred.UID == 0 && !isRoot || status.Ambiguous && status.Unmapped != nil {
		return demoted(status), false
	}
	return cred, !status.Ambiguous
}

// ReadCred is Cred for a request that opens or reads an inode. Closed snapshots admit only root, and
// the kernel does not check that. A user whom an ID mapping makes root does not count there, because
// the request may have come through another mount.
func (a *Authorizer) ReadCred(caller *fuse.Caller, inSnapshots bool) client.Cred {
	cred := a.Cred(caller, 0)
	if !inSnapshots || caller.Uid == 0 {
		return cred
	}
	if cred.UID != 0 {
		if readsAll(a.threads.of(caller)) && readsAll(a.threads.refresh(caller)) {
			cred.Privileges |= proto.VerifiedAccess
		}
		return cred
	}
	if status := a.threads.of(caller); status == nil || status.Unmapped != nil {
		return demoted(status)
	}
	return cred
}

// readsAll reports whether a thread may read every live file, as a backup program's may.
func readsAll(status *procfs.Status) bool {
	return status.HasGlobally(procfs.CapDACReadSearch) == procfs.Yes || status.HasGlobally(procfs.CapDACOverride) == procfs.Yes
}

// demoted returns a caller's IDs before its mapping, or else those of nobody. The kernel's check of
// the mode stands.
func demoted(status *procfs.Status) client.Cred {
	if status == nil || status.Unmapped == nil {
		return client.Cred{UID: posix.Nobody, GID: posix.Nobody, Privileges: proto.PrivilegeAccess}
	}
	own := status.Unmapped
	return client.Cred{UID: own.FSUID, GID: own.FSGID, Groups: own.Groups, Privileges: proto.PrivilegeAccess}
}

// KeepsSetIDs reports whether a caller's write leaves the set-ID bits in place.
func (a *Authorizer) KeepsSetIDs(caller *fuse.Caller) bool {
	who := a.threads.identify(caller, true)
	return a.threads.capable(&who, procfs.CapFSetID)
}

// StatusOf returns a caller's present status in the IDs of the filesystem, or nil if that is unknown.
func (a *Authorizer) StatusOf(caller *fuse.Caller) *procfs.Status { return a.threads.refresh(caller) }

// withStatus completes cred from the caller's status, which is nil if unknown. Where the master
// cannot repeat the kernel's check of mode bits and ACLs, the kernel's verdict stands.
func withStatus(cred client.Cred, status *procfs.Status) client.Cred {
	if status != nil {
		cred.Groups = status.Groups
	}
	if status.HasFileCapabilities() != procfs.No || status.Ambiguous {
		cred.Privileges |= proto.PrivilegeAccess
	}
	return cred
}

const (
	threadTTL       = time.Second // how long the status of a thread is used
	maxThreads      = 1024        // in the cache
	maxCachedGroups = 1 << 21     // of all those threads together
)

// threadCache remembers the status of threads for a moment: reading /proc costs as much as a small
// request. An outdated entry causes no refusal, because the authorizer refreshes it after one.
type threadCache struct {
	now  func() time.Time
	read func(thread uint32) *procfs.Status

	identifier Identifier // nil: all requests name their caller

	mu      sync.Mutex
	threads map[fuse.Caller]cachedThread
	groups  int // added since threads was last emptied
}

type cachedThread struct {
	status *procfs.Status
	own    fuse.Owner // the thread's IDs before any mapping
	at     time.Time
}

// identify adds the user and group to a caller that lacks them, if it can be inspected. A thread
// can change them at any time, so exact looks at it again.
func (c *threadCache) identify(caller *fuse.Caller, exact bool) fuse.Caller {
	if caller.Uid != procfs.NoID || c.identifier == nil {
		return *caller
	}
	known, ok := c.recent(caller)
	if ok && exact {
		var now fuse.Owner
		now.Uid, now.Gid, ok = c.identifier.IDs(caller.Pid)
		ok = ok && now == known.own
	}
	if !ok {
		known.status = c.refresh(caller)
	}
	return named(caller, known.status)
}

// named gives a caller the IDs of its status, which may be nil.
func named(caller *fuse.Caller, status *procfs.Status) fuse.Caller {
	if status == nil || caller.Uid != procfs.NoID {
		return *caller
	}
	return fuse.Caller{Owner: fuse.Owner{Uid: status.FSUID, Gid: status.FSGID}, Pid: caller.Pid}
}

func (c *threadCache) recent(caller *fuse.Caller) (cachedThread, bool) {
	c.mu.Lock()
	known, ok := c.threads[*caller]
	c.mu.Unlock()
	return known, ok && c.now().Sub(known.at) < threadTTL
}

// of returns the caller's recent status, or nil like refresh.
func (c *threadCache) of(caller *fuse.Caller) *procfs.Status {
	if known, ok := c.recent(caller); ok {
		return known.status
	}
	return c.refresh(caller)
}

// refresh reads the caller's status. It returns nil if the caller cannot be inspected: it is
// outside the mount's pid namespace, /proc hides it, or the kernel acts with other credentials than
// the thread's own, as nfsd and overlayfs do.
func (c *threadCache) refresh(caller *fuse.Caller) *procfs.Status {
	if caller.Pid == 0 {
		return nil
	}
	known := cachedThread{at: c.now()}
	groups := 0
	if status := c.read(caller.Pid); status != nil {
		views := []procfs.Status{*status}
		if c.identifier != nil {
			views = c.identifier.Views(caller.Pid, *status)
		}
		known.status, known.own = procfs.ViewOf(views, caller.Uid), fuse.Owner{Uid: status.FSUID, Gid: status.FSGID}
		groups = len(status.Groups)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.threads == nil || len(c.threads)+2 > maxThreads || c.groups >= maxCachedGroups {
		c.threads, c.groups = make(map[fuse.Caller]cachedThread), 0
	}
	c.threads[*caller], c.threads[named(caller, known.status)] = known, known
	c.groups += groups
	return known.status
}

// capable reports whether the caller has a capability in the mount's own user namespace. Of the
// callers that cannot be inspected, only root does.
func (c *threadCache) capable(caller *fuse.Caller, need procfs.CapabilitySet) bool {
	has := c.of(caller).HasGlobally(need)
	return has == procfs.Yes || has == procfs.Unknown && caller.Uid == 0
}
