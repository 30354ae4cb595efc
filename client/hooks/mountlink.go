package hooks

import (
	"cmp"
	"context"
	"errors"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/parts"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/waits"
	"github.com/distrifs/distrifs/internal/warmup"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// clientParts is the private state of a client.
type clientParts = parts.Client[*client.File, client.SnapshotChange]

// MountLink has the calls that package fusefs makes besides those of the SDK.
type MountLink struct{ parts *clientParts }

// Mount returns the link to a mount's client.
func Mount(c *client.Client) MountLink { return MountLink{parts.Of(c)} }

// Attach has a mount take part in the keepalives.
func (l MountLink) Attach(mount session.Mount) { l.parts.Sessions.AttachMount(mount) }

// DropEntries returns when the kernel uses none of the cached entries in or for a directory.
func (l MountLink) DropEntries(dir proto.InodeID) { l.parts.Cache.DropEntries(dir) }

// Ping sends a keepalive and waits for its answer.
func (l MountLink) Ping(ctx context.Context) error { return l.parts.Sessions.AwaitReturned(ctx) }

// LeasePages acquires a shared lease under which the kernel may cache pages. If there is none only
// because the session is recovering, it returns a function that waits for the recovery.
func (l MountLink) LeasePages(ctx context.Context, ino proto.InodeID) (_ client.LeaseGeneration, recovered func(context.Context) error, _ error) {
	return l.parts.Cache.AcquireShared(ctx, l.parts.Files, ino)
}

// LocalReplica describes the replica that short-circuit reads at an offset of a file use, if any.
func (l MountLink) LocalReplica(ino proto.InodeID, off uint64) (waits.Cause, bool) {
	return l.parts.Replicas.LocalCause(ino, off/uint64(l.parts.Sessions.ChunkSize()))
}

// ConfirmLocks fails if a lock that was taken through f is lost. A change whose context has the values
// of the result takes effect only in the session that holds those locks.
func (l MountLink) ConfirmLocks(ctx context.Context, f *client.File) (context.Context, error) {
	return l.parts.Handle(f).ConfirmLocks(ctx)
}

// StartFlush flushes a file in the background. A write error then goes to the next sync of the file
// or the client, and not to File.Close. If it returns false, the caller must use File.FlushFor.
func (l MountLink) StartFlush(f *client.File) bool { return l.parts.Handle(f).StartFlush() }

// FailClosed records such an error for a file whose data a crash has taken.
func (l MountLink) FailClosed(ino proto.InodeID, err error) { l.parts.Files.FailClosed(ino, err) }

// FailedCloses counts the files that have recently had one.
func (l MountLink) FailedCloses() uint32 { return l.parts.Files.FailedCloses() }

// LateErrors waits for the pending closes, and returns the errors that no sync has reported yet.
func (l MountLink) LateErrors(ctx context.Context) (map[proto.InodeID]error, error) {
	err := l.parts.Files.AwaitCloses(ctx)
	return l.parts.Queue.AllLostData(), err
}

// SyncKeepingLosses is Client.Sync, but leaves the earlier losses of files and directories to their own
// syncs.
func (l MountLink) SyncKeepingLosses(ctx context.Context) error {
	failed := l.parts.Files.Sync(ctx)
	if err := l.parts.Queue.Sync(ctx); err != nil {
		return cmp.Or(failed, err)
	}
	return cmp.Or(failed, l.parts.Files.SyncClosed(ctx), l.parts.Queue.Sync(ctx))
}

// WriteErrors grows whenever a write or an operation fails after its call has returned.
func (l MountLink) WriteErrors() uint64 { return l.parts.Files.Failures() + l.parts.Queue.Failures() }

// Relay makes a call that a user of a mount has asked for, as cred and confined to what cred can
// reach from the directory top. It replaces the caller and the top that the request names.
func (l MountLink) Relay(ctx context.Context, cred client.Cred, top proto.InodeID, req *pb.RelayRequest) (*pb.RelayReply, error) {
	c := l.parts
	below := func(p *pb.TrashPlace) *pb.TrashPlace { return &pb.TrashPlace{Top: uint64(top), Path: p.GetPath()} }
	if req.GetInspect().GetVolume() {
		c.AwaitReleases(ctx) // an unlinked file counts until the master knows that it is closed
	}
	return session.Call(ctx, c.Sessions, c.Effective(cred), "relay a call in", wire.InodeName(top), func(ctx context.Context, who *pb.Caller) (_ *pb.RelayReply, err error) {
		reply := &pb.RelayReply{}
		switch call := req.Call.(type) {
		case *pb.RelayRequest_Inspect:
			call.Inspect.Caller, call.Inspect.Place = who, below(call.Inspect.Place)
			reply.Inspect, err = pb.NewSelfServiceClient(c.Conn).Inspect(ctx, call.Inspect)
		case *pb.RelayRequest_ListTrash:
			call.ListTrash.Caller, call.ListTrash.Place = who, below(call.ListTrash.Place)
			reply.ListTrash, err = pb.NewTrashClient(c.Conn).ListTrash(ctx, call.ListTrash)
		case *pb.RelayRequest_PreviewUntrash:
			call.PreviewUntrash.Caller, call.PreviewUntrash.Place = who, below(call.PreviewUntrash.Place)
			reply.Untrash, err = pb.NewPreviewsClient(c.Conn).PreviewUntrash(ctx, call.PreviewUntrash)
		case *pb.RelayRequest_Untrash:
			call.Untrash.Caller, call.Untrash.Place = who, below(call.Untrash.Place)
			reply.Untrash, err = pb.NewSelfServiceClient(c.Conn).UntrashBelow(ctx, call.Untrash)
		case *pb.RelayRequest_Purge:
			call.Purge.Caller, call.Purge.Place = who, below(call.Purge.Place)
			reply.Purge, err = pb.NewSelfServiceClient(c.Conn).PurgeOwn(ctx, call.Purge)
		default:
			err = proto.E(proto.NotSupported, "", "", "the mount does not know this call; upgrade it")
		}
		return reply, err
	})
}

// DiskCacheError returns why the disk cache of a new mount stores nothing, or nil.
func (l MountLink) DiskCacheError() error {
	if l.parts.Disk == nil {
		return nil
	}
	if err := l.parts.Disk.OpenError(); err != nil {
		return err
	}
	s := l.parts.Sessions.Peek(false)
	if s != nil && s.Welcome().LeaseMs == 0 {
		return errNoDiskCaches
	}
	return nil
}

var errNoDiskCaches = errors.New("the master allows no disk caches: it needs leases")

// WarmUp serves 'distrifs warmup'. f is nil for a directory.
func (l MountLink) WarmUp(ctx context.Context, f *client.File, req warmup.Request) (reply warmup.Reply) {
	c := l.parts
	var cached, fetched int64
	var err error
	switch {
	case c.Disk == nil:
		return warmup.Reply{Outcome: warmup.CacheFailed, Message: "the mount has no disk cache; mount it with -o cache-dir=DIR"}
	case f == nil || req.Length == 0:
		c.Sessions.EndAllKept()
		c.AwaitReleases(ctx) // a file that was just written is offered only after that
	default:
		if _, _, err = l.LeasePages(ctx, f.Inode()); err == nil {
			cached, fetched, err = c.Handle(f).WarmUp(ctx, req.Offset, int64(req.Length), req.Load)
		}
	}
	stats := c.Disk.Stats()
	reply = warmup.Reply{Cached: uint64(cached), Fetched: uint64(fetched), Size: uint64(stats.Size), Evicted: stats.Evicted}
	switch kind := proto.KindOf(err); {
	case err == nil:
	case kind == proto.Busy && !c.Cache.Offers.Seen():
		reply.Outcome, reply.Message = warmup.CacheFailed, errNoDiskCaches.Error()
	case kind == proto.NoSpace:
		reply.Outcome, reply.Message = warmup.CacheFailed, proto.ToFailure(err).Detail
	case kind == proto.Busy:
		reply.Outcome, reply.Message = warmup.FileFailed, proto.ToFailure(err).Detail
	default:
		reply.Outcome, reply.Message = warmup.FileFailed, err.Error()
	}
	return reply
}

// ExpectedSize is a context key that makes a write depend on the file's size; see fstypes.ExpectedSize.
type ExpectedSize = fstypes.ExpectedSize

// Sizes is its value.
type Sizes = fstypes.Sizes

// ErrResized is the error of such a write.
var ErrResized = fstypes.ErrResized
