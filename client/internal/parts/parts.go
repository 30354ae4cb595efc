package parts

import (
	"context"
	"iter"
	"log/slog"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/diskcache"
	"github.com/distrifs/distrifs/client/internal/filelock"
	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/client/internal/openfile"
	"github.com/distrifs/distrifs/client/internal/replica"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Hidden holds a value that only Of can reach.
type Hidden[T any] struct{ value T }

func (h *Hidden[T]) hidden() *T { return &h.value }

// Of returns the value that x embeds.
func Of[T any](x interface{ hidden() *T }) *T { return x.hidden() }

// Options are the hidden fields of client.Options.
type Options struct {
	Unstarted bool              // Dial returns before it starts the client
	Welcomed  func(*pb.Welcome) // see session.Config; may be nil
	Previous  *auth.Saved       // the credentials of a predecessor; may be nil
}

// Transfer has the hidden fields of client.TransferOptions; see hooks.UseFiles.
type Transfer[File any] struct{ From, To File }

// Client has the parts and private methods of a client.Client, where they are documented. File is
// *client.File, and Change is client.SnapshotChange.
type Client[File, Change any] struct {
	Conn     *leader.Conn
	Source   *auth.Source
	Logger   *slog.Logger
	Cred     *fstypes.Cred
	Queue    *writeback.Queue
	Sessions *session.Manager
	Locks    *filelock.Table
	Locker   *filelock.Manager
	Cache    *metacache.Cache
	Replicas *replica.Reader
	Disk     *diskcache.Cache // may be nil
	Files    *openfile.Table

	Start         func()
	Abort         func()
	Connect       func(ctx context.Context, master string) error
	Claim         func(node string, lost func(error))
	InheritRoot   func(proto.InodeID, *pb.Export)
	InheritFile   func(ino proto.InodeID, cred fstypes.Cred, flags uint32) File
	Handle        func(File) *openfile.Handle // nil for a file of another client
	Effective     func(fstypes.Cred) fstypes.Cred
	AwaitReleases func(context.Context)
	ReleaseAll    func(context.Context)
	LivePath      func(ctx context.Context, op, name string) ([]byte, error)
	LockVolume    func(ctx context.Context, dir string, mirror bool, restores string) (func(context.Context) error, error)
	DiffSnapshots func(ctx context.Context, dir, from, to string, exact bool) iter.Seq2[Change, error]
	ReadPages     func(context.Context, fstypes.Cred, *pb.ReadDirRequest, func(proto.InodeID, fstypes.DirPage)) (fstypes.DirPage, error)
	ListFrom      func(ctx context.Context, dir proto.InodeID, first fstypes.DirPage) ([]fstypes.DirEntry, error)
}
