package backend

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/internal/fileid"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Entry is a name in a directory.
type Entry struct {
	Dir  proto.InodeID
	Name string
}

// Privileged is the credential of calls that the kernel has permitted by more than the caller's IDs:
// through an open file, or to execute. Its privileges distinguish it from root under root squash.
var Privileged = client.Cred{Privileges: proto.PrivilegeAccess | proto.PrivilegeSetID}

// Stale returns the error that makes the kernel resolve a path again.
func Stale(op string, ino proto.InodeID, detail string) error {
	return proto.Ref{Inode: ino}.E(proto.Stale, op, detail)
}

// Backend is the part of client.Client that a mount uses. A context is valid only during its call.
type Backend interface {
	Root() proto.InodeID
	CacheTTL() time.Duration
	AttrTTL(attr *client.Attr) time.Duration
	EntryTTL(dir proto.InodeID, name string, ino proto.InodeID) time.Duration // ino 0: a negative entry
	EntriesApplied(dir proto.InodeID, names []string)
	LeasePages(ctx context.Context, ino proto.InodeID) (_ client.LeaseGeneration, recovered func(context.Context) error, _ error)
	KeepsPages(ino proto.InodeID) bool
	OwnsPages(ino proto.InodeID, lease client.LeaseGeneration) bool
	OwnPages(ctx context.Context, ino proto.InodeID) error
	Private(ino proto.InodeID) bool
	WriteBack(ctx context.Context, ino proto.InodeID) error
	Written(ino proto.InodeID)
	SetCaches(caches client.Caches)

	Lookup(ctx context.Context, cred client.Cred, parent proto.InodeID, name string) (client.Attr, error)
	Find(ctx context.Context, cred client.Cred, parent proto.InodeID, name string) (client.Attr, error)
	GetAttr(ctx context.Context, ino proto.InodeID) (client.Attr, error)
	SearchAttr(dir proto.InodeID) (client.Attr, bool)
	SetAttr(ctx context.Context, cred client.Cred, ino proto.InodeID, set client.SetAttr) (client.Attr, error)
	SetFlags(ctx context.Context, cred client.Cred, ino proto.InodeID, flags proto.InodeFlags) error
	OpenDir(ctx context.Context, ino proto.InodeID) error // keeps the inode until CloseDir
	CloseDir(ino proto.InodeID)
	ReadDir(ctx context.Context, cred client.Cred, ino proto.InodeID, cookie uint64, want client.ListAttrs) (client.DirPage, error)
	Keep(dir proto.InodeID, page *client.DirPage, entries []client.DirEntry) (entryTTL, attrTTL time.Duration)
	AttrsHere(entries []client.DirEntry) (lacking int)
	AttrsOf(ctx context.Context, dir proto.InodeID, entries []client.DirEntry) error
	ReadLink(ctx context.Context, ino proto.InodeID) (string, error)
	Mkdir(ctx context.Context, cred client.Cred, parent proto.InodeID, name string, mode uint32) (client.Attr, error)
	Mknod(ctx context.Context, cred client.Cred, parent proto.InodeID, name string, mode, rdev uint32) (client.Attr, error)
	Symlink(ctx context.Context, cred client.Cred, parent proto.InodeID, name, target string) (client.Attr, error)
	Link(ctx context.Context, cred client.Cred, ino, parent proto.InodeID, name string) (client.Attr, error)
	Unlink(ctx context.Context, cred client.Cred, parent proto.InodeID, name string) error
	Rmdir(ctx context.Context, cred client.Cred, parent proto.InodeID, name string) error
	Rename(ctx context.Context, cred client.Cred, parent proto.InodeID, name string, newParent proto.InodeID, newName string, flags uint32) (moved [2]proto.InodeID, err error)
	GetXattr(ctx context.Context, cred client.Cred, ino proto.InodeID, name string) ([]byte, error)
	ListXattr(ctx context.Context, cred client.Cred, ino proto.InodeID) ([]string, error)
	SetXattr(ctx context.Context, cred client.Cred, ino proto.InodeID, name string, value []byte, flags uint32) error
	RemoveXattr(ctx context.Context, cred client.Cred, ino proto.InodeID, name string) error
	Sync(ctx context.Context) error // the dirty data of all files
	SyncKeepingLosses(ctx context.Context) error
	WriteErrors() uint64
	SyncDir(ctx context.Context, dir proto.InodeID) error
	SetAtime(mode client.Atime)
	SetDirAtime(on bool)
	StatFSAt(ctx context.Context, ino proto.InodeID) (client.FSStat, error)
	Relay(ctx context.Context, cred client.Cred, top proto.InodeID, req *pb.RelayRequest) (*pb.RelayReply, error)

	OpenInode(ctx context.Context, cred client.Cred, ino proto.InodeID, flags uint32) (File, error)
	CreateInode(ctx context.Context, cred client.Cred, parent proto.InodeID, name string, mode, flags uint32) (File, error)
	CreateUnnamed(ctx context.Context, cred client.Cred, parent proto.InodeID, mode, flags uint32) (File, error)
	CopyRange(ctx context.Context, from, to File, off, toOff, n int64) (int64, error) // both are of this backend
	Guard(by File, others ...File)
}

// File is the part of client.File that a mount uses.
type File interface {
	Attr() client.Attr
	KeepCache() bool
	WriteShared() bool
	ReadAtContext(ctx context.Context, p []byte, off int64) (int, error)
	ReadWithin(ctx context.Context, p []byte, off, window int64) (int, error)
	AppendContext(ctx context.Context, p []byte, found func(off int64)) (int, error)
	PrepareWrite(ctx context.Context, off int64, n int, appends bool) (unprivileged bool, err error)
	PinLease(ctx context.Context) (release func(), err error)
	AppendPinned(ctx context.Context, p []byte, found func(off int64)) (int, error)
	PlaceAt(ctx context.Context, p []byte, off int64) (int, error)
	HandOver(ctx context.Context, piece *client.Piece, off int64) (int, error)
	MergeMappedAt(ctx context.Context, off int64, merge func(client.LeaseGeneration) ([]byte, error)) error
	Generation() client.LeaseGeneration
	Allocate(ctx context.Context, off, n int64, keepSize bool) error
	PunchHole(ctx context.Context, off, n int64) error
	ZeroRange(ctx context.Context, off, n int64, keepSize bool) error
	SetAttr(ctx context.Context, cred client.Cred, set client.SetAttr) (client.Attr, error)
	SeekData(ctx context.Context, off int64) (int64, error)
	SeekHole(ctx context.Context, off int64) (int64, error)
	FlushData(ctx context.Context) error
	FlushFor(ctx context.Context, process uint64) error
	SyncAs(ctx context.Context, flags uint32) error // O_SYNC: fsync, O_DSYNC: fdatasync
	PushSize(ctx context.Context) error
	SetLock(ctx context.Context, l client.Lock, wait bool) (client.Seen, error)
	TestLock(ctx context.Context, l client.Lock) (other client.Lock, ok bool, err error)
	LockPeers() client.LockPeers
	LostLock() bool
	Unlock(ctx context.Context, owner uint64, flock bool) error
	Close() error
}

// Client adapts a client.Client to Backend.
type Client struct{ *client.Client }

// GetXattr also serves the attribute that names the cluster.
func (b Client) GetXattr(ctx context.Context, cred client.Cred, ino proto.InodeID, name string) ([]byte, error) {
	if name == fileid.ClusterXattr {
		return []byte(b.Cluster().String()), nil
	}
	return b.Client.GetXattr(ctx, cred, ino, name)
}

// LeasePages implements Backend; see hooks.MountLink.
func (b Client) LeasePages(ctx context.Context, ino proto.InodeID) (client.LeaseGeneration, func(context.Context) error, error) {
	return hooks.Mount(b.Client).LeasePages(ctx, ino)
}

// SyncKeepingLosses implements Backend; see hooks.MountLink.
func (b Client) SyncKeepingLosses(ctx context.Context) error {
	return hooks.Mount(b.Client).SyncKeepingLosses(ctx)
}

// WriteErrors implements Backend; see hooks.MountLink.
func (b Client) WriteErrors() uint64 { return hooks.Mount(b.Client).WriteErrors() }

// Relay implements Backend.
func (b Client) Relay(ctx context.Context, cred client.Cred, top proto.InodeID, req *pb.RelayRequest) (*pb.RelayReply, error) {
	return hooks.Mount(b.Client).Relay(ctx, cred, top, req)
}

func asFile(f *client.File, err error) (File, error) {
	if err != nil {
		return nil, err // a nil *client.File would make a non-nil File
	}
	return f, nil
}

// OpenInode implements Backend.
func (b Client) OpenInode(ctx context.Context, cred client.Cred, ino proto.InodeID, flags uint32) (File, error) {
	return asFile(b.Client.OpenInode(ctx, cred, ino, flags))
}

// CreateInode implements Backend.
func (b Client) CreateInode(ctx context.Context, cred client.Cred, parent proto.InodeID, name string, mode, flags uint32) (File, error) {
	return asFile(b.Client.CreateInode(ctx, cred, parent, name, mode, flags))
}

// CreateUnnamed implements Backend.
func (b Client) CreateUnnamed(ctx context.Context, cred client.Cred, parent proto.InodeID, mode, flags uint32) (File, error) {
	return asFile(b.Client.CreateUnnamed(ctx, cred, parent, mode, flags))
}

// CopyRange implements Backend.
func (Client) CopyRange(ctx context.Context, from, to File, off, toOff, n int64) (int64, error) {
	return from.(*client.File).CopyRange(ctx, to.(*client.File), off, toOff, n)
}

// Guard implements Backend.
func (Client) Guard(by File, others ...File) {
	by.(*client.File).Guard()
	for _, other := range others {
		by.(*client.File).Guard(other.(*client.File))
	}
}
