package procfs

import "golang.org/x/sys/unix"

// CapabilitySet has bit n set for capability n.
type CapabilitySet uint64

// Capabilities that the mount checks.
const (
	CapChown         CapabilitySet = 1 << unix.CAP_CHOWN
	CapDACOverride   CapabilitySet = 1 << unix.CAP_DAC_OVERRIDE
	CapDACReadSearch CapabilitySet = 1 << unix.CAP_DAC_READ_SEARCH
	CapFOwner        CapabilitySet = 1 << unix.CAP_FOWNER
	CapFSetID        CapabilitySet = 1 << unix.CAP_FSETID
	CapSysAdmin      CapabilitySet = 1 << unix.CAP_SYS_ADMIN

	fileCapabilities = CapChown | CapDACOverride | CapFOwner | CapFSetID | CapSysAdmin |
		CapDACReadSearch | 1<<unix.CAP_MKNOD | 1<<unix.CAP_SETFCAP
)

// Has tells whether the thread has all of some capabilities in its own user namespace.
func (s *Status) Has(need CapabilitySet) Answer {
	return answer(s != nil, s != nil && s.capabilities&need == need)
}

// HasOver tells whether the thread has capabilities in a namespace that maps a file's owner and group.
func (s *Status) HasOver(need CapabilitySet, uid, gid uint32) Answer {
	return answer(s != nil, s.Has(need) == Yes && s.namespace.contains(uid, gid))
}

// HasGlobally tells whether the thread has capabilities in the mount's user namespace.
func (s *Status) HasGlobally(need CapabilitySet) Answer {
	return answer(s != nil, s.Has(need) == Yes && s.namespace == nil)
}

// HasFileCapabilities tells whether the thread has any capability that affects a permission check.
func (s *Status) HasFileCapabilities() Answer {
	return answer(s != nil, s != nil && s.capabilities&fileCapabilities != 0)
}

// User returns the user as whom the thread calls, or NoID. A kernel thread such as nfsd acts for others.
func (s *Status) User() uint32 {
	if s == nil || s.kernel {
		return NoID
	}
	return s.FSUID
}

// ProcessID returns the thread's process, or 0.
func (s *Status) ProcessID() uint32 {
	if s == nil {
		return 0
	}
	return s.process
}

// ViewOf returns the first of a thread's identities that fits the user of a request, which may be
// NoID. It returns nil if the kernel acts with other credentials, as nfsd and overlayfs do.
func ViewOf(views []Status, uid uint32) *Status {
	for i := range views {
		if views[i].FSUID == uid || uid == NoID && !views[i].kernel {
			return &views[i]
		}
	}
	return nil
}
