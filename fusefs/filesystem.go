package fusefs

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/time/rate"
)

// fileSystem answers the kernel's requests. What it does not answer, the
// embedded default answers with ENOSYS; unsupported.go says what that means.
type fileSystem struct {
	fuse.RawFileSystem

	backend backend
	log     *slog.Logger
	root    proto.InodeID // of the mount: node 1

	ioErrorLog *rate.Limiter

	description string // Options.Description
	mountpoint  string
	remounted   func() // called when the kernel's flags may have changed

	now      func() time.Time
	dying    func(thread uint32) bool
	visible  func(thread uint32) bool // activity works for it
	activity func(thread uint32) threadActivity

	checksPermission func(thread uint32) bool // see pathcalls.go

	kernelWindow int64 // bytes that the kernel reads ahead at most; 0: unknown

	rootSquash  bool // see isSquashed
	localLocks  bool // locks are the kernel's: it is not to ask for them
	syncMount   bool // Options.Sync
	inode32     bool // see inode32.go
	aclVerdicts bool // the kernel says whether setting an ACL clears the set-group-ID bit
	mayBypass   bool // new files are written past the page cache

	strictDirect bool     // Options.StrictDirect
	noDirectMmap bool     // the kernel refuses shared mappings of FOPEN_DIRECT_IO handles
	appendPins   sync.Map // node to *appendPin

	threads threadCache
	owners  ownerTable
	files   handleTable[*fileHandle]
	dirs    handleTable[*dirHandle]

	arrivals arrivals
	writing  writing      // WRITEs under way
	dropping atomic.Int32 // those of them that wait for pages to be dropped
	bypasses bypasses
	plain    plainTable
	told     toldTable
	nodes    nodeTable
	pending  pendingReplies
	bases    basePages
	homes    homes
	renames  renames
	lookedIn lookedIn

	unlocks releasing

	// capabilitySets counts how often this mount set the capabilities of a file.
	capabilitySets atomic.Uint64

	// changes counts what this mount changed, each time after the change and
	// before its answer: what was read earlier may be outdated then (directories.go).
	changes atomic.Uint64

	waits    func(number uint64)               // the handler of a request is about to wait for somebody
	takes    func(number uint64) *client.Piece // and wants to keep what came with it; nil: that lies elsewhere
	handling func(number uint64) bool          // the reply to a request has not been sent yet
	expires  bool                              // the kernel knows how to have a name looked up again
	kernel   kernel                            // set by attach, before the first request but INIT
	notifier *notifier                         // likewise
}

func newFileSystem(b backend, log *slog.Logger) *fileSystem {
	s := &fileSystem{
		RawFileSystem:    fuse.NewDefaultRawFileSystem(),
		log:              log,
		ioErrorLog:       rate.NewLimiter(rate.Every(time.Second), 10),
		root:             b.Root(),
		remounted:        func() {},
		waits:            func(uint64) {},
		takes:            func(uint64) *client.Piece { return nil },
		now:              time.Now,
		dying:            threadDying,
		visible:          func(uint32) bool { return true },
		activity:         readThreadActivity,
		checksPermission: inPathCall,
		handling:         func(uint64) bool { return false },
		nodes:            newNodeTable(),
		pending:          pendingReplies{byThread: map[uint32]*reply{}},
		bases:            basePages{files: map[uint64]*baseFile{}},
		threads:          threadCache{now: time.Now, read: readThreadStatus},
	}
	s.backend = &authorizer{b, &s.threads, &s.owners}
	return s
}

// String implements fuse.RawFileSystem.
func (s *fileSystem) String() string { return "distrifs" }

// attach begins to speak with a kernel.
func (s *fileSystem) attach(k kernel) {
	s.kernel = k
	s.notifier = newNotifier(s.dropAll)
	s.backend.SetCaches(caches{s})
}

// inode is what a node of the kernel's stands for.
func (s *fileSystem) inode(node uint64) proto.InodeID {
	if node == fuse.FUSE_ROOT_ID {
		return s.root
	}
	return proto.InodeID(node)
}

// node is the inverse of inode. The inode 1 outside a mounted subfolder cannot
// be reached from within it.
func (s *fileSystem) node(ino proto.InodeID) uint64 {
	if ino == s.root {
		return fuse.FUSE_ROOT_ID
	}
	return uint64(ino)
}

// status is the one place where errors become errnos. EIO stands for many causes, so it logs them.
func (s *fileSystem) status(err error) fuse.Status {
	if err == nil {
		return fuse.OK
	}
	code := fuse.Status(proto.KindOf(err).Errno())
	if code == fuse.EIO && s.ioErrorLog.AllowN(s.now(), 1) {
		s.log.Error("a request failed with EIO", "error", err)
	}
	return code
}

// attrTTL prepares the reply to GETATTR or STATX, and returns its timeout.
func (s *fileSystem) attrTTL(ctx *call, attr *client.Attr) time.Duration {
	s.preparePages(ctx, attr)
	if !s.nodes.report(ctx, s.node(attr.Inode), attr) {
		return 0
	}
	return s.backend.AttrTTL(attr)
}

// fillSetAttr replies to SETATTR, which the kernel applies whatever came in between.
func (s *fileSystem) fillSetAttr(ctx *call, out *fuse.AttrOut, attr *client.Attr) {
	node := s.node(attr.Inode)
	s.nodes.notified(node)
	ctx.began = s.nodes.clock.Load()
	s.nodes.report(ctx, node, attr)
	out.SetTimeout(s.backend.CacheTTL())
	s.fillAttr(&out.Attr, attr)
}

func (s *fileSystem) fillAttr(out *fuse.Attr, attr *client.Attr) {
	*out = fuse.Attr{
		Ino:     s.number(attr.Inode),
		Size:    attr.Size,
		Blocks:  attr.Blocks,
		Mode:    attr.Mode,
		Nlink:   attr.Nlink,
		Owner:   fuse.Owner{Uid: attr.UID, Gid: attr.GID},
		Rdev:    attr.Rdev,
		Blksize: preferredIO(attr),
	}
	out.SetTimes(&attr.Atime, &attr.Mtime, &attr.Ctime)
	s.owners.record(attr)
	s.told.set(attr)
}

// newEntry finishes a handler that made an inode or a name.
func (s *fileSystem) newEntry(ctx *call, out *fuse.EntryOut, in *fuse.InHeader, name string, attr *client.Attr, err error) fuse.Status {
	if err != nil {
		return s.status(err)
	}
	s.changes.Add(1)
	s.outdate(in.Pid, in.NodeId)
	s.fillEntry(ctx, out, fromCreate, entry{s.inode(in.NodeId), name}, attr)
	return fuse.OK
}

// changed finishes a handler that changed nodes and answers nothing else.
func (s *fileSystem) changed(ctx *call, err error, nodes ...uint64) fuse.Status {
	s.changes.Add(1)
	for _, node := range nodes {
		s.outdate(ctx.thread, node)
	}
	return s.status(err)
}

// outdate is called before a change by a thread is answered, after which the kernel takes attributes of a node to be old. It would
// take them to be right again from an answer that was given to another thread before the change, and comes to it later, if it were
// not told that such answers are old, too (fuse_reverse_inval_inode and fuse_change_attributes of Linux). Then it asks for more than it
// would have to: so this is done only where there may be such an answer.
func (s *fileSystem) outdate(thread uint32, node uint64) {
	if s.nodes.changedBy(thread, node) {
		s.notify(node, -1, 0)
	}
}

// checkRoot makes sure, before the kernel is involved, that there is a
// directory to mount.
func (s *fileSystem) checkRoot(ctx context.Context) error {
	attr, err := s.backend.GetAttr(ctx, s.root)
	if err != nil {
		return err
	}
	if attr.Mode&fuse.S_IFDIR == 0 {
		return proto.E(proto.NotDir, "mount", "inode "+s.root.String(), "only a directory can be mounted")
	}
	return nil
}
