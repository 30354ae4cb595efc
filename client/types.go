package client

import "github.com/distrifs/distrifs/client/fstypes"

// The value types of the API. Package fstypes documents their fields.
type (
	// Cred is the identity on whose behalf a call is made. The zero value is root.
	Cred = fstypes.Cred
	// Attr holds the attributes of an inode, including this client's buffered writes.
	Attr = fstypes.Attr
	// SetAttr describes a change of attributes. Nil fields stay as they are.
	SetAttr = fstypes.SetAttr
	// TimeSet is a new timestamp: the master's current time, or a given one.
	TimeSet = fstypes.TimeSet
	// FSStat reports the usable capacity of the cluster.
	FSStat = fstypes.FSStat
	// Atime selects which reads update the access time.
	Atime = fstypes.Atime
	// DirEntry is one entry of a directory.
	DirEntry = fstypes.DirEntry
	// DirPage is a part of a directory listing, in cookie order, without "." and "..".
	DirPage = fstypes.DirPage
	// ListAttrs selects which attributes a listing includes.
	ListAttrs = fstypes.ListAttrs
	// Lock is an advisory lock on a byte range of a file.
	Lock = fstypes.Lock
	// LockMode is the kind of a file lock.
	LockMode = fstypes.LockMode
	// Seen reports whether data cached before a lock was granted is still valid.
	Seen = fstypes.Seen
	// LeaseGeneration identifies one uninterrupted lease on a file. Zero means none.
	LeaseGeneration = fstypes.LeaseGeneration
	// Caches are the caller's caches, which the client invalidates before it returns a lease.
	Caches = fstypes.Caches
	// KernelCaches are Caches that apply a reply at an unknown time after it was given.
	KernelCaches = fstypes.KernelCaches
	// SizeCache is implemented by Caches that use the size of an open file without a lease.
	SizeCache = fstypes.SizeCache
)

// Values of Atime, as in mount(8).
const (
	NoAtime     = fstypes.NoAtime     // reads never update the access time; the default
	RelAtime    = fstypes.RelAtime    // the first read after a change does, and one read a day
	StrictAtime = fstypes.StrictAtime // every read does
)

// Values of ListAttrs.
const (
	NoAttrs    = fstypes.NoAttrs
	KnownAttrs = fstypes.KnownAttrs // except for inodes that another client has leased exclusively
	AllAttrs   = fstypes.AllAttrs   // the same, and the caller will fetch the rest with AttrsOf
)

// Values of LockMode.
const (
	LockNone      = fstypes.LockNone // unlocks
	LockShared    = fstypes.LockShared
	LockExclusive = fstypes.LockExclusive
)

// LockEnd is the End of a lock that extends beyond any end of the file.
const LockEnd = fstypes.LockEnd

// Values of Seen.
const (
	SeenChanged = fstypes.SeenChanged // another client may have changed the file
	SeenSame    = fstypes.SeenSame    // the file is as this client last saw it
	SeenLeased  = fstypes.SeenLeased  // this client held a lease throughout
)

// LockPeers describes the other clients that hold or held fcntl locks on a file.
type LockPeers = fstypes.LockPeers
