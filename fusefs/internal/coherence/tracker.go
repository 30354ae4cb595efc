package coherence

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sync/semaphore"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/mapped"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// Kernel is the connection to the kernel; see package transport.
type Kernel interface {
	InodeNotify(node uint64, off, length int64) fuse.Status
	ExtendInode(node, size uint64)
	ExpireEntry(dir uint64, name string) (found bool)
	ForgetEntry(dir uint64, name string)

	WillBlock(request uint64)
	InFlight(request uint64) bool
	TakeBuffer(request uint64) *client.Piece
}

// Threads reports the state of calling threads; see package procfs.
type Threads interface {
	Visible(thread uint32) bool
	Activity(thread uint32) procfs.Activity
	Notifier(thread uint32) procfs.Activity
	InRead(thread, inode uint32) procfs.Answer
	Reads(thread uint32) procfs.Answer
	SleepsInRead(thread uint32, device string, inode uint32) bool
	Buffers(thread uint32) int
	WriteFlags(thread uint32) (flags uint64, known bool)
	CopiesNoPage(thread uint32, unannounced bool) procfs.Answer
	InFault(thread uint32) procfs.Answer
	InSplice(thread uint32) procfs.Answer
	InLockingCall(thread uint32) procfs.Answer
	InRename(thread uint32) procfs.Answer
	InRestartableLookup(thread uint32) procfs.Answer
	Using(device string, inode uint32, among ...uint32) []uint32
}

// Sizes reaches the kernel's size of a file. The thread has the file open.
type Sizes interface {
	// Cached causes no request.
	Cached(thread uint32, ino proto.InodeID) (size uint64, known bool)
	// Refresh starts a stat(2) that causes a GETATTR. It waits for the helper to start, and returns
	// nil if that is busy.
	Refresh(thread uint32, ino proto.InodeID) (done <-chan struct{})
	// Touch is like Refresh, but causes a SETATTR.
	Touch(thread uint32, ino proto.InodeID) (done <-chan struct{})
	// LookUp causes a LOOKUP whose Request has Returned, and returns the size after that. It needs the root's
	// lock, unless it is told that the caller has that.
	LookUp(ctx context.Context, ino proto.InodeID, rootLocked bool) (size uint64, err error)
	// AwaitLock returns once the file's inode lock has been free. It causes no request for the file.
	AwaitLock(ino proto.InodeID) error
}

// Leases decides what the kernel may cache; see client.Client.
type Leases interface {
	Root() proto.InodeID
	CacheTTL() time.Duration
	AttrTTL(attr *client.Attr) time.Duration
	EntryTTL(dir proto.InodeID, name string, ino proto.InodeID) time.Duration
	EntriesApplied(dir proto.InodeID, names []string)
	LeasePages(ctx context.Context, ino proto.InodeID) (_ client.LeaseGeneration, recovered func(context.Context) error, _ error)
	KeepsPages(ino proto.InodeID) bool
	OwnsPages(ino proto.InodeID, lease client.LeaseGeneration) bool
	OwnPages(ctx context.Context, ino proto.InodeID) error
	Private(ino proto.InodeID) bool
	WriteBack(ctx context.Context, ino proto.InodeID) error
	Written(ino proto.InodeID)
	GetAttr(ctx context.Context, ino proto.InodeID) (client.Attr, error)
	Find(ctx context.Context, cred client.Cred, parent proto.InodeID, name string) (client.Attr, error)
}

// Config holds the collaborators of a Tracker, and what the kernel supports.
type Config struct {
	Kernel  Kernel
	Threads Threads
	Sizes   Sizes
	Leases  Leases
	Now     func() time.Time
	Log     *slog.Logger
	Device  string // of the mount, such as "0:57"

	// CarriesMounts reports whether anything is mounted below this mount.
	CarriesMounts func() bool
	// DropEntries returns when the kernel uses none of the cached entries in or for a directory.
	DropEntries func(dir proto.InodeID)
	// NeedsRestart, if set, reports whether the one restart of a thread's call is taken; see moved.go.
	NeedsRestart func(thread uint32) bool
	// MayOverflow is that of mapped.Table.
	MayOverflow func(bytes int64) bool

	ExpiresEntries bool // FUSE_HAS_EXPIRE_ONLY
	NoDirectMmap   bool // the kernel refuses shared mappings of FOPEN_DIRECT_IO handles
	DirectWrites   bool // a direct write waits for all write-backs of its pages; see handles.go
	WeakExpiry     bool // entry notifications act only on positive dentries; see dirlock.go
	FragileCounts  bool // other inodes can cancel a short count; see shortread.go

	// MaxDropping bounds the direct WRITEs that wait for pages. An asynchronous one holds one of the kernel's
	// background slots, which reading or writing back a page needs too.
	MaxDropping int

	// DeferAfter, unless 0, defers a write-back that has waited so long. No signal ends the kernel's wait
	// for it in munmap, close or exit.
	DeferAfter time.Duration
}

// Tracker records what the kernel caches, and orders replies against invalidations. Handlers call
// one of its methods for each event. It implements client.KernelCaches.
type Tracker struct {
	kernel  Kernel
	threads Threads
	sizes   Sizes
	leases  Leases
	now     func() time.Time
	log     *slog.Logger
	device  string
	root    proto.InodeID

	dropEntries                         func(dir proto.InodeID)
	carriesMounts                       func() bool
	needsRestart                        func(thread uint32) bool
	expires, noDirectMmap, directWrites bool
	weakExpiry, fragileCounts           bool
	readWindow                          int64 // see SetReadWindow
	deferAfter                          time.Duration

	nodes       nodeTable
	pending     pendingReplies
	bases       mapped.Table
	saving      syncx.LockTable[uint64] // see lockBases
	dentries    dentries
	removals    removals
	notifier    *notifier
	appendPins  sync.Map // node to *appendPin
	strictAtime atomic.Bool
	decoys      decoyTable
	pruner      pruner
	dropping    *semaphore.Weighted // WRITEs that wait for pages to be dropped
	followed    atomic.Int32        // cutters whose return a channel will show
	deferrable  atomic.Int64        // bytes of the write-backs that are deferred or may be

	deferredPages *succession.Table // may be nil
	firstOrder    uint64            // of this worker's records in it
}

// New returns a Tracker for a kernel that knows only the root.
func New(cfg Config) *Tracker {
	s := &Tracker{
		kernel: cfg.Kernel, threads: cfg.Threads, sizes: cfg.Sizes, leases: cfg.Leases, now: cfg.Now, log: cfg.Log,
		root: cfg.Leases.Root(), carriesMounts: cfg.CarriesMounts, dropEntries: cfg.DropEntries, needsRestart: cfg.NeedsRestart,
		expires: cfg.ExpiresEntries && !cfg.WeakExpiry, noDirectMmap: cfg.NoDirectMmap, directWrites: cfg.DirectWrites,
		// Without FUSE_EXPIRE_ONLY, notifying a real name would detach mounts. Such kernels always lock.
		weakExpiry: cfg.ExpiresEntries && cfg.WeakExpiry, fragileCounts: cfg.FragileCounts,
		device:     cfg.Device,
		deferAfter: cfg.DeferAfter,
		dropping:   semaphore.NewWeighted(int64(max(1, cfg.MaxDropping))),
		nodes:      newNodeTable(cfg.Threads),
		pending:    pendingReplies{byThread: map[uint32]*reply{}},
		decoys:     decoyTable{byNode: map[uint64]decoy{}},
	}
	s.bases.MayOverflow = cfg.MayOverflow
	s.dentries, s.removals = dentries{s}, removals{s}
	s.notifier = newNotifier(s.dropAll)
	return s
}

// SetReadWindow sets how many bytes the kernel reads ahead at most. It precedes the first request.
func (s *Tracker) SetReadWindow(bytes int64) { s.readWindow = bytes }

// SetStrictAtime says whether each read must update the access time, for files opened from now on.
func (s *Tracker) SetStrictAtime(strict bool) { s.strictAtime.Store(strict) }

// Inode returns the inode that a node stands for.
func (s *Tracker) Inode(node uint64) proto.InodeID {
	if node == fuse.FUSE_ROOT_ID {
		return s.root
	}
	if isAlias(node) {
		return aliasedInode(node)
	}
	return proto.InodeID(node)
}

// Node returns an inode's own node, which is no alias. Inode 1 cannot be reached from a mounted subdirectory.
func (s *Tracker) Node(ino proto.InodeID) uint64 {
	if ino == s.root {
		return fuse.FUSE_ROOT_ID
	}
	return uint64(ino)
}

// Request is one request of the kernel, from Begin until End.
type Request struct {
	context.Context
	Number uint64
	Thread uint32 // 0: the caller is outside the mount's PID namespace

	// Deferred, if set, allows a write-back to be answered before it takes effect; see deferred.go. It is
	// called if the write-back then fails.
	Deferred func()

	// Discards makes a WRITE succeed without storing its data. To the kernel's caches it is then like an append
	// that another client's truncation has moved.
	Discards bool

	// Returned is set for the helper of Sizes.LookUp, and closes when it has applied the reply.
	Returned <-chan struct{}

	// SizeError says why the kernel could not be given the size in a reply.
	SizeError error

	node            uint64
	began           uint64 // nodeTable.clock
	locked          bool   // its caller holds the file's inode lock
	certain         bool   // and applies the reply even after a notification; see certain.go
	leased          bool   // a recall waits for its attributes
	leasedAt        uint64 // the clock when those were asked for
	sizeOnly        bool   // no program sees its attributes; see QuerySize
	refreshes       bool   // see ReplyRefresh
	newName         bool   // a lookup that would have got a decoy in a rename; see samefile.go
	lookup, oldSize bool   // see putModeFirst and reportCertain
	needsLease      bool   // even if it has been denied one, or has given it up
	finish          func() // may be nil

	// Of a reply with a directory; see moved.go.
	given uint64 // its node, whose lookup is counted
	known bool
	once  bool // its call is known not to start again

	nodes    *nodeTable
	changing []*dirState      // directories whose locks its caller holds
	held     map[Place]uint64 // by a rename; see dentries.heldAt
}

const opRead, opGetXattr = 15, 22

// Begin starts a request.
func (s *Tracker) Begin(ctx context.Context, header *fuse.InHeader) Request {
	// A thread can send these while it applies a reply: for a page fault or a security module.
	if header.Opcode != opRead && header.Opcode != opGetXattr {
		s.movedOn(header.Pid)
	}
	r := Request{Context: ctx, Number: header.Unique, Thread: header.Pid, node: header.NodeId, began: s.nodes.clock.Load(), nodes: &s.nodes}
	if d, ok := s.decoys.get(header.NodeId); ok && header.Opcode != opGetXattr {
		s.dentries.prepareRestart(r, d)
	}
	if locksFile(header.Opcode) {
		s.HoldsLock(&r, header.NodeId)
		s.file(header.NodeId).unpin(nil)
	}
	if locksDirectory(header.Opcode) {
		s.beginChange(&r, header.NodeId)
	}
	return r
}

// End is called when the handler returns.
func (r *Request) End() {
	if r.finish != nil {
		r.finish()
	}
	if r.changing != nil {
		r.nodes.endChanges(r.changing)
	}
}
