package authz

import (
	"sync"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/proto"
)

// Cred returns the credential of a request. The request carries neither supplementary groups nor
// capabilities, so they are looked up, except for root, which needs none.
func (a *Authorizer) Cred(caller *fuse.Caller, umask uint32) client.Cred {
	cred := client.Cred{UID: caller.Uid, GID: caller.Gid, Umask: umask}
	if caller.Uid == 0 {
		return cred
	}
	return withStatus(cred, a.threads.of(caller))
}

// ExactCred is Cred for a request that the kernel has not checked, so it claims no privilege. exact
// is false if the master would still grant more than the kernel: the caller's groups, which can
// also deny, are unknown, or it has the user 0 without root's capabilities.
func (a *Authorizer) ExactCred(caller *fuse.Caller) (cred client.Cred, exact bool) {
	const ofRoot = procfs.CapFOwner | 1<<unix.CAP_DAC_OVERRIDE
	cred = client.Cred{UID: caller.Uid, GID: caller.Gid}
	status := a.threads.refresh(caller)
	if status == nil {
		return cred, false
	}
	cred.Groups = status.Groups
	return cred, caller.Uid != 0 || status.Capabilities&ofRoot == ofRoot && status.Namespace == nil
}

// KeepsSetIDs reports whether a caller's write leaves the set-ID bits in place.
func (a *Authorizer) KeepsSetIDs(caller *fuse.Caller) bool {
	return caller.Uid == 0 || a.threads.capable(caller, procfs.CapFSetID)
}

// withStatus completes cred from the caller's status, which is nil if unknown. Where the master
// cannot repeat the kernel's check of mode bits and ACLs, the kernel's verdict stands.
func withStatus(cred client.Cred, status *procfs.Status) client.Cred {
	if status != nil {
		cred.Groups = status.Groups
	}
	if status == nil || status.Capabilities&procfs.FileCapabilities != 0 {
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
	read func(thread uint32) (procfs.Status, error)

	mu      sync.Mutex
	threads map[fuse.Caller]cachedThread
	groups  int // added since threads was last emptied
}

type cachedThread struct {
	status *procfs.Status
	at     time.Time
}

// of returns the caller's recent status, or nil like refresh.
func (c *threadCache) of(caller *fuse.Caller) *procfs.Status {
	c.mu.Lock()
	known, ok := c.threads[*caller]
	c.mu.Unlock()
	if ok && c.now().Sub(known.at) < threadTTL {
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
	status, err := c.read(caller.Pid)
	if err == nil && status.FSUID == caller.Uid {
		known.status = &status
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.threads == nil || len(c.threads) >= maxThreads || c.groups >= maxCachedGroups {
		c.threads, c.groups = make(map[fuse.Caller]cachedThread), 0
	}
	c.threads[*caller] = known
	c.groups += len(status.Groups)
	return known.status
}

// capable reports whether the caller has a capability in the mount's own user namespace. Of the
// callers that cannot be inspected, only root does.
func (c *threadCache) capable(caller *fuse.Caller, need procfs.CapabilitySet) bool {
	status := c.of(caller)
	if status == nil {
		return caller.Uid == 0
	}
	return status.Capabilities&need == need && status.Namespace == nil
}
