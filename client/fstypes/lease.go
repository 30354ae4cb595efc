package fstypes

import (
	"context"

	"github.com/distrifs/distrifs/proto"
)

// Lease is an opaque, comparable handle of a lease in the client's cache. Nil means none.
type Lease any

// Pin is a writer's hold on a lease, which delays its recall.
type Pin struct {
	Release  func()
	Held     bool // otherwise the master grants none, and the write must be committed at once
	Partial  bool // it is a range lease
	ZeroTail bool // under which a write may leave a gap without zeroing it
}

// LeaseOf returns the lease that covered the attributes when the client returned them.
func LeaseOf(a *Attr) Lease { return a.lease }

// SetLease records the lease that covers the attributes.
func SetLease(a *Attr, lease Lease) { a.lease = lease }

// DirVersion identifies a state of a leased directory. While it stays the same, no entry has
// changed. The zero value means unknown.
type DirVersion struct{ Generation, Since uint64 }

// VersionOf returns the state of the directory that the page shows.
func VersionOf(p *DirPage) DirVersion { return p.version }

// SetVersion records the state of the directory that the page shows.
func SetVersion(p *DirPage, version DirVersion) { p.version = version }

// LeaseGeneration identifies one uninterrupted lease on a file. No other client changes the file
// while its generation stays the same. Zero means that no lease covers cached pages.
type LeaseGeneration uint64

// Caches are the caches of the client's caller, usually the kernel. The client invalidates them
// before it returns a lease. The methods must not call the client.
type Caches interface {
	// DropAttrs invalidates the attributes of an inode and reports whether any were cached. It may
	// wait for reads of an inode that is being evicted, and for nothing else.
	DropAttrs(ino proto.InodeID) (known bool)
	// DropPages invalidates the data and attributes of a file, after writing back its mapped pages.
	// It may wait for reads and writes of the file.
	DropPages(ino proto.InodeID)
	// DropNames invalidates entries of a directory. It may wait for calls that change or list the
	// directory.
	DropNames(dir proto.InodeID, names []string)
}

// KernelCaches are Caches that apply a reply at an unknown time after it was given, as a kernel
// does. The client calls these methods without holding a lock, so they may call it back.
type KernelCaches interface {
	Caches
	// AwaitEntries waits until every reply with a cacheable entry of dir has been applied. Those
	// that may have taken longer than client.EntrySlack have been reported to
	// Client.EntriesApplied by then.
	AwaitEntries(ctx context.Context, dir proto.InodeID)
	// Revoke invalidates the attributes and pages of an inode whose lease is still held, and caches
	// no page until resume is called. Once writesBlocked is closed, writes to the file wait for the
	// caller, and Revoke must not wait for them. ctx ends if the lease is lost; Discard then does the work.
	Revoke(ctx context.Context, ino proto.InodeID, writesBlocked <-chan struct{}) (resume func())
	// Discard invalidates the attributes and pages of an inode whose lease is lost or in doubt. It
	// waits for no read or write, because those may need the master.
	Discard(ctx context.Context, ino proto.InodeID)
}

// SizeCache is implemented by Caches that keep using the size of an open file after its lease has ended,
// as the kernel does for copy_file_range(2).
type SizeCache interface {
	// RaiseSize reports that another client has extended a file, which had this size at this change
	// counter. That client's sync, close or unlock waits for the call, which may call this client.
	RaiseSize(ctx context.Context, ino proto.InodeID, size, change uint64)
	// HasPages reports whether a thread may sleep for a page of the file.
	HasPages(ino proto.InodeID) bool
}
