package fstypes

import (
	"math"

	"github.com/distrifs/distrifs/proto/pb"
)

// LockMode is the kind of a file lock.
type LockMode uint8

// The lock modes. Their values are those of the wire protocol.
const (
	LockNone      = LockMode(pb.LockMode_LOCK_NONE) // unlocks
	LockShared    = LockMode(pb.LockMode_LOCK_SHARED)
	LockExclusive = LockMode(pb.LockMode_LOCK_EXCLUSIVE)
)

// LockEnd is the End of a lock that extends beyond any end of the file.
const LockEnd = math.MaxInt64

// Lock is an advisory lock on the bytes Start to End of a file, inclusive.
type Lock struct {
	Owner      uint64 // a process for fcntl(2), an open file for flock(2)
	Flock      bool   // a flock(2) lock: covers the whole file and never conflicts with fcntl(2) locks
	Mode       LockMode
	Start, End uint64
	Process    uint32 // process ID; 0 if the holder is on another client
	User       uint32 // against whose share of the lock limits it counts; 0: the client's user
}

// Seen reports whether data cached before a lock was granted is still valid.
type Seen uint8

// Values of Seen.
const (
	SeenChanged Seen = iota // another client may have changed the file
	SeenSame                // the file is as this client last saw it
	SeenLeased              // this client held a lease throughout, so the kernel's cache is valid
)

// LockPeers describes the other clients that hold or held fcntl locks on a file.
type LockPeers struct {
	// Abandoned takes a new value, not 0, when one may have died with an exclusive lock.
	Abandoned uint64
	// Incoherent says that another client holds a lock, and that it or this one has no leases.
	Incoherent bool
}
