package procfs

import (
	"fmt"
	"math"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// NoID stands for a user or group that is unknown. The kernel sends it too (FUSE_INVALID_UIDGID).
const NoID = math.MaxUint32

// Identifier finds out who calls a filesystem that allows ID-mapped mounts. The kernel then names
// the user and group only in requests that create an inode.
type Identifier struct {
	device string
	now    func() time.Time

	pidfds      callFiles
	noPidfdInfo atomic.Bool

	mu         sync.Mutex
	namespaces map[namespaceInfo]cachedMounts
}

type cachedMounts struct {
	mountSet
	at time.Time
}

const (
	namespaceTTL  = time.Second
	maxNamespaces = 256
)

// NewIdentifier returns the Identifier of a device, such as "0:57".
func NewIdentifier(device string, now func() time.Time) *Identifier {
	return &Identifier{device: device, now: now}
}

// IDs returns a thread's Status.FSUID and FSGID at a small part of the cost. It needs Linux 6.13.
func (i *Identifier) IDs(thread uint32) (uid, gid uint32, ok bool) {
	if i.noPidfdInfo.Load() {
		return 0, 0, false
	}
	info := unix.PidfdInfo{Mask: unix.PIDFD_INFO_CREDS}
	err := i.pidfds.of(thread).use(uint64(thread),
		func() (int, error) { return unix.PidfdOpen(int(thread), unix.PIDFD_THREAD) },
		func(fd int) error { return unix.IoctlPidfdInfo(fd, &info) })
	if err == unix.ENOTTY {
		i.noPidfdInfo.Store(true)
	}
	return info.Fsuid, info.Fsgid, err == nil
}

// Views returns the identities that a thread may have on the filesystem: one for each ID mapping in
// its mount namespace that covers it, and last its own. A request does not say which mount it came
// through.
func (i *Identifier) Views(thread uint32, own Status) []Status {
	if own.FSUID == 0 { // it may do anything through any of them
		return []Status{own}
	}
	return i.mountsOf(thread).views(own)
}

func (i *Identifier) mountsOf(thread uint32) mountSet {
	namespace, err := namespaceOf(thread)
	if err != nil {
		return readMountInfo(thread, i.device)
	}
	i.mu.Lock()
	known, ok := i.namespaces[namespace]
	i.mu.Unlock()
	if ok && i.now().Sub(known.at) < namespaceTTL {
		return known.mountSet
	}
	known.at = i.now()
	if known.mountSet, err = statMounts(namespace, i.device); err != nil {
		return readMountInfo(thread, i.device)
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.namespaces == nil || len(i.namespaces) >= maxNamespaces {
		i.namespaces = map[namespaceInfo]cachedMounts{}
	}
	i.namespaces[namespace] = known
	return known.mountSet
}

func inInitialPIDNamespace() bool {
	namespace, _ := os.Readlink("/proc/self/ns/pid")
	return namespace == "pid:[4026531836]" // PROC_PID_INIT_INO
}

// HasOutsiders tells whether processes that /proc does not show can use a new mount. They may if it
// propagates out of a PID namespace, as from a container to its host.
func HasOutsiders(device string) Answer {
	if !showsAllThreads() {
		return Yes
	}
	if inInitialPIDNamespace() {
		return No
	}
	table, err := os.ReadFile("/proc/self/mountinfo")
	return answer(err == nil && !propagates(string(table), device), false)
}

func propagates(table, device string) bool {
	for line := range strings.Lines(table) {
		if strings.Contains(line, fmt.Sprintf(" %s ", device)) && strings.Contains(line, " shared:") {
			return true
		}
	}
	return false
}
