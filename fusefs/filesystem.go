package fusefs

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/time/rate"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/authz"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/fusefs/internal/coherence"
	"github.com/distrifs/distrifs/fusefs/internal/limit"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/fusefs/internal/sentinel"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/internal/relay"
	"github.com/distrifs/distrifs/internal/waits"
	"github.com/distrifs/distrifs/proto"
)

// fileSystem handles the kernel's requests. The embedded default answers the rest with ENOSYS; see
// unsupported.go.
type fileSystem struct {
	fuse.RawFileSystem
	settings
	bounds

	backend    *authz.Authorizer
	root       proto.InodeID // node 1
	device     string        // such as "0:57"
	threads    threads
	toucher    *sentinel.Toucher // may be nil
	now        func() time.Time
	log        *slog.Logger
	ioErrorLog *rate.Limiter
	remounted  func() // called when the kernel's mount flags may have changed

	// Set by attach, before the first request after INIT.
	requests requests
	caches   *coherence.Tracker

	files    handleTable[*fileHandle]
	dirs     handleTable[*dirHandle]
	noXattrs noXattrsTable
	noHoles  noHolesTable
	lookedIn lookedIn
	unlocks  releasing[uint64]    // RELEASEs, by node
	leaving  releasing[lockOwner] // all requests that release locks
	dirLocks dirLocks
	indexes  walIndexes
	syncs    mountSyncs
	relays   *relay.Server
	client   *client.Client // behind backend; nil in tests with a fake

	limits     limit.Limiter
	saveLimits func(limit.Amounts) // for a successor; may be nil

	// For restarts; see succession.go.
	marker       marker
	restart      restarter
	lockWaits    handleTable[*call] // see interruptLockWaits
	writeThrough atomic.Bool        // so that little is dirty when the mount pauses

	capabilitySets atomic.Uint64 // counts how often this mount set a file's capabilities
	// changes counts this mount's mutations, each before its reply. Listings fetched earlier may be
	// outdated.
	changes atomic.Uint64
}

// settings come from the options, the export and the kernel.
type settings struct {
	description string
	rootSquash  bool
	localLocks  bool
	syncMount   bool
	inode32     bool
	liveNumbers bool // see inodenumbers.go
	asyncClose  bool
	hard        bool
	aclVerdicts bool // the kernel says whether setting an ACL clears the set-group-ID bit
}

// threads inspects calling threads; see package procfs.
type threads interface {
	coherence.Threads
	IsUmount(thread uint32) procfs.Answer
	Status(thread uint32) *procfs.Status
	Dying(thread uint32) procfs.Answer
	InPathCall(thread uint32) procfs.Answer
	InClose(thread uint32) procfs.Answer
	InChown(thread uint32) procfs.Answer
	OpensHandle(thread uint32) procfs.Answer
	InFtruncate(thread uint32) procfs.Answer
	ContinuesWrite(thread uint32, device string, inode uint32, offset uint64) (a procfs.Answer, byPosition bool)
	Descriptor(thread uint32) (fd int, known bool)
	OpenFile(thread uint32, device string, inode uint32) (f procfs.OpenFile, found bool)
}

// requests schedules and orders the handlers; see package transport.
type requests interface {
	WillBlock(request uint64)
	Waits(request uint64) *waits.Log
	Arrived(request uint64)
	AwaitEarlier(ctx context.Context, request uint64)
	Cancelled(request uint64) bool
	Paused() bool
	SetAside(request uint64, wait func())
}

func newFileSystem(b backend.Backend, t threads, memory int64, now func() time.Time, log *slog.Logger) *fileSystem {
	s := &fileSystem{
		RawFileSystem: fuse.NewDefaultRawFileSystem(),
		bounds:        newBounds(memory, log),
		root:          b.Root(),
		threads:       t,
		now:           now,
		log:           log,
		ioErrorLog:    rate.NewLimiter(rate.Every(time.Second), 10),
		remounted:     func() {},
		dirLocks:      dirLocks{byInode: map[proto.InodeID]*dirLock{}, restarts: map[uint32]restart{}},
		relays:        relay.NewServer(),
	}
	s.backend = authz.New(b, t.Status, func(attr *client.Attr) (posix.Inode, bool, bool) { return s.caches.KnownAccess(attr) }, now)
	s.backend.IsRecent = func(ino proto.InodeID) bool {
		recent, _ := s.noXattrs.find(ino, now())
		return recent
	}
	return s
}

// String implements fuse.RawFileSystem.
func (s *fileSystem) String() string { return "distrifs" }

// attach connects the filesystem to a kernel. cfg describes that kernel, and is completed here.
func (s *fileSystem) attach(r requests, cfg coherence.Config) {
	cfg.Threads, cfg.Sizes, cfg.Leases, cfg.Now, cfg.Log = s.threads, kernelSizes{s}, s.backend, s.now, s.log
	cfg.NeedsRestart = s.needsRestart
	s.requests, s.caches = r, coherence.New(cfg)
	s.backend.SetCaches(yieldingCaches{s.caches, &s.limits})
}

func (s *fileSystem) inode(node uint64) proto.InodeID { return s.caches.Inode(node) }

func (s *fileSystem) entry(dir uint64, name string) backend.Entry {
	return backend.Entry{Dir: s.inode(dir), Name: name}
}

// isSquashed reports whether the kernel has granted a caller more than the master will.
func (s *fileSystem) isSquashed(caller *fuse.Caller) bool { return s.rootSquash && caller.Uid == 0 }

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

// fillEntry replies with an inode. at is zero if it was not reached by a name.
func (s *fileSystem) fillEntry(ctx *call, out *fuse.EntryOut, source coherence.EntrySource, at backend.Entry, attr *client.Attr) {
	entryTTL, attrTTL := s.caches.ReplyEntry(&ctx.req, source, at, attr)
	s.fillEntryFor(ctx, out, attr, entryTTL, attrTTL)
}

// fillEntryFor is fillEntry where the lookup is counted and the timeouts are known.
func (s *fileSystem) fillEntryFor(ctx *call, out *fuse.EntryOut, attr *client.Attr, entryTTL, attrTTL time.Duration) {
	out.NodeId = s.caches.NodeIn(&ctx.req, attr.Inode)
	out.Generation = s.generation(attr)
	if !attr.Inode.InSnapshot() { // there, a cached entry would let any user past the present permissions
		out.SetEntryTimeout(entryTTL)
	}
	out.SetAttrTimeout(attrTTL)
	s.fillAttr(&out.Attr, attr)
}

func (s *fileSystem) fillAttr(out *fuse.Attr, attr *client.Attr) {
	*out = fuse.Attr{
		Ino:     s.number(attr.Inode, attr.LiveGeneration),
		Size:    attr.Size,
		Blocks:  attr.Blocks,
		Mode:    shownMode(attr),
		Nlink:   attr.Nlink,
		Owner:   fuse.Owner{Uid: attr.UID, Gid: attr.GID},
		Rdev:    attr.Rdev,
		Blksize: preferredIO(attr),
	}
	out.SetTimes(&attr.Atime, &attr.Mtime, &attr.Ctime)
}

// changed finishes a handler that changed nodes and returns only a status.
func (s *fileSystem) changed(ctx *call, err error, nodes ...uint64) fuse.Status {
	s.changes.Add(1)
	s.caches.Changed(&ctx.req, nodes...)
	return s.status(err)
}

// checkRoot verifies that there is a directory to mount.
func (s *fileSystem) checkRoot(ctx context.Context) error {
	attr, err := s.backend.GetAttr(ctx, s.root)
	if err != nil {
		return err
	}
	if s.hides(s.root) {
		return proto.E(proto.NotSupported, "mount", proto.SnapshotDir, "with inode32, mount a single snapshot")
	}
	if attr.Mode&fuse.S_IFDIR == 0 {
		return proto.Ref{Inode: s.root}.E(proto.NotDir, "mount", "only a directory can be mounted")
	}
	return nil
}
