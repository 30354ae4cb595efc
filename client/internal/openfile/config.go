package openfile

import (
	"context"
	"log/slog"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/atime"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/credit"
	"github.com/distrifs/distrifs/client/internal/diskcache"
	"github.com/distrifs/distrifs/client/internal/filelock"
	"github.com/distrifs/distrifs/client/internal/readahead"
	"github.com/distrifs/distrifs/client/internal/replica"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/stride"
	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Config holds the settings and dependencies of a Table.
type Config struct {
	ReadAhead      int64 // bytes per handle; less than a piece turns it off
	ReadBuffer     int64 // bytes of all prefetched data
	WriteBuffer    int64 // bytes of all dirty data
	MaxWriteBuffer int64 // what that may grow to while the chunkservers keep up
	IOTimeout      time.Duration
	AttrTTL        time.Duration // how long attributes are trusted without leases
	KeepSetIDs     bool          // the caller clears set-ID bits on write itself

	Session  *session.Manager
	Master   Master
	Cache    Cache
	Queue    *writeback.Queue
	Locks    *filelock.Table
	Chains   Chains
	Chunks   *chunkmap.Map
	Replicas *replica.Reader
	Atimes   *atime.Tracker
	Credit   *credit.Book
	Disk     *diskcache.Cache // may be nil
	// Offer returns the key of a file's present data for Disk, or whether to ask for one.
	Offer func(proto.InodeID) (key *diskcache.Key, ask bool)

	Background context.Context // of work that no caller waits for
	Go         func(func())    // starts such work
	Logger     *slog.Logger
}

// Master makes the RPCs about a file's size and data. Each passes the reply through the metadata
// cache and returns the master's attributes, without dirty data.
type Master interface {
	GetAttr(ctx context.Context, ino proto.InodeID) (fstypes.Attr, error)
	// SetAttr returns a mark if it has queued the change, which it never does for a size.
	SetAttr(ctx context.Context, cred fstypes.Cred, ino proto.InodeID, set fstypes.SetAttr) (fstypes.Attr, writeback.Mark, error)
	// Commit calls valid before each attempt, and gives up with its error.
	Commit(ctx context.Context, ino proto.InodeID, req *commit.Request, valid func() error) (fstypes.Attr, error)
	Fallocate(ctx context.Context, cred fstypes.Cred, req *pb.FallocateRequest) (fstypes.Attr, error)
	ReserveSpace(ctx context.Context, cred fstypes.Cred, req *pb.ReserveSpaceRequest) error
	CopyRange(ctx context.Context, cred fstypes.Cred, req *pb.CopyRangeRequest) (from, to fstypes.Attr, err error)
}

// Cache is the metadata cache with its leases. Only Pin and PinRange block.
type Cache interface {
	readahead.Cache

	// Enabled reports whether leases are in use.
	Enabled() bool
	// Pin acquires the exclusive lease and delays its recall until release is called. If the master
	// grants none, held is false and writes must be committed at once. With duringRecall it does
	// not wait for a recall that is itself waiting for the caller. If ctx has ended, it pins only a lease
	// that is here.
	Pin(ctx context.Context, files leaseTaker, ino proto.InodeID, duringRecall bool) (release func(), held bool, err error)
	// PinRange is Pin for one write. It may pin a range lease.
	PinRange(ctx context.Context, files leaseTaker, ino proto.InodeID, w stride.Write) (fstypes.Pin, error)
	// BeginRead lets a recall wait briefly for a read of data, which lasts until end is called.
	BeginRead(proto.InodeID) (end func())
	// WriteLease describes the lease that a write would find.
	WriteLease(proto.InodeID) (whole, ranges bool)
	HoldsExclusive(ino proto.InodeID) bool
	KernelCaches(ino proto.InodeID) bool
	// Lease returns the valid lease on an inode, or nil.
	Lease(proto.InodeID) fstypes.Lease
	// PageGeneration identifies the lease under which the kernel may cache a file's pages.
	PageGeneration(proto.InodeID) fstypes.LeaseGeneration
	// Attr returns attributes that are cached under a valid lease.
	Attr(proto.InodeID) (fstypes.Attr, bool)
	// Mtime returns the cached modification time, even if the lease has run out.
	Mtime(proto.InodeID) (time.Time, bool)
	// ExclusiveSize returns the committed size of a file that no other client can change.
	ExclusiveSize(proto.InodeID) (uint64, bool)
	// Commit applies a commit locally and queues it, if its outcome is certain.
	Commit(proto.InodeID, *commit.Request) (fstypes.Attr, writeback.Mark, bool)
	// Grow is Commit in place of a truncation or allocation, under the lease that MayGrow has named.
	MayGrow(proto.InodeID) (generation uint64)
	Grow(ino proto.InodeID, generation uint64, req *commit.Request) (fstypes.Attr, writeback.Mark, bool)
	// TakeWatched, BeginPush and AwaitDirtyRecall serve sizes.go. The last one blocks.
	TakeWatched(proto.InodeID) bool
	BeginPush(proto.InodeID) (unwatched func())
	AwaitDirtyRecall(context.Context, proto.InodeID)
	// AvoidHead keeps new files from starting with a chain that has this head.
	AvoidHead(proto.NodeID)
	// DropFenced keeps them from starting with a location that is older than a fence.
	DropFenced(proto.Fence)
	// InvalidateKernelAttrs follows a change of size or times that the kernel did not request.
	InvalidateKernelAttrs(proto.InodeID)
}

// Chains is the write side of pipeline.Client.
type Chains interface {
	StartWrite(w *pipeline.WriteRequest, done func(error))
	Sync(ctx context.Context, chunk uuid.UUID, version proto.Version, chain []pipeline.Hop, token proto.ChunkToken, fence proto.Fence) error
}

// leaseTaker is the Table, as package metacache declares it.
type leaseTaker = interface {
	TakeLease(attr fstypes.Attr, chunk *pb.ChunkLocation, admit func(*fstypes.Attr))
}
