package client

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/internal/undelete"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// RestoreOptions modify RestoreTrash.
type RestoreOptions struct {
	At       time.Time // restore what existed then; zero: undo the last removal
	To       string    // a new name, in the same volume; empty: the old one
	Progress func(restored, total uint64)

	// Confirm is asked, before anything changes, whether these entries may go into a directory that
	// has files. One of them could be a stale journal or lock of those. Nil answers no.
	Confirm func(entries []*pb.TrashEntry) bool
	// Omitted, unless it is nil, is told what the restore does not bring back.
	Omitted func(Omission)

	// Preview, unless it is nil, makes the restore a dry run, and is told each entry that would come
	// back, and where. The master checks those whose directories exist.
	Preview func(entry *pb.TrashEntry, to string)
}

// Omission is something that RestoreTrash has not brought back.
type Omission struct {
	Path   string // a name, or the directory of names that are not known
	Reason string
	// Missing says that the restored tree is incomplete without it. Otherwise it is a remark, such as
	// about a journal that was left out on purpose.
	Missing bool
}

// Restored is the outcome of RestoreTrash.
type Restored struct {
	Names uint64
	Left  uint64 // entries below the path that are still in the trash
}

// RestoreTrash brings back a removed file or tree, with the directories on the way to it. For a
// directory that exists, it brings back what has been removed from it, or from an earlier directory
// of that name. If that directory has files, it fails with NotEmpty unless opts.Confirm agrees.
//
// It changes nothing if the quotas lack room. Otherwise it restores what it can, and fails if anything
// is missing: with Exists if a name is taken, since it never replaces one, with NotFound if the trash
// no longer has it, or with the master's refusal. Calling it again restores the rest.
func (c *Client) RestoreTrash(ctx context.Context, name string, opts RestoreOptions) (Restored, error) {
	inner := undelete.Options{At: opts.At, To: opts.To, Progress: opts.Progress, Confirm: opts.Confirm, Preview: opts.Preview}
	if opts.Omitted != nil {
		inner.Omitted = func(o undelete.Omission) { opts.Omitted(Omission(o)) }
	}
	done, err := undelete.Restore(ctx, trashTree{c}, name, inner)
	return Restored(done), err
}

// trashTree is the undelete.Tree of a client.
type trashTree struct{ c *Client }

func (t trashTree) Top() string { return t.c.pathFromTop(nil) }

func (t trashTree) Place(ctx context.Context, name string) (*pb.TrashPlace, error) {
	return t.c.trashPlace(ctx, name)
}

func (t trashTree) TrashPage(ctx context.Context, name string, req *pb.ListTrashRequest) (*pb.ListTrashReply, error) {
	return session.Call(ctx, t.c.sessions, t.c.cred, "list the trash of", proto.Ref{Text: name}, func(ctx context.Context, who *pb.Caller) (*pb.ListTrashReply, error) {
		req.Caller = who
		return pb.NewTrashClient(t.c.conn).ListTrash(ctx, req)
	})
}

func (t trashTree) Untrash(ctx context.Context, name string, req *pb.UntrashRequest, preview bool) (*pb.UntrashReply, error) {
	return session.Call(ctx, t.c.sessions, t.c.cred, "restore", proto.Ref{Text: name}, func(ctx context.Context, who *pb.Caller) (*pb.UntrashReply, error) {
		if req.Caller = who; preview {
			return pb.NewPreviewsClient(t.c.conn).PreviewUntrash(ctx, req)
		}
		return pb.NewTrashClient(t.c.conn).Untrash(ctx, req)
	})
}

func (t trashTree) Lstat(ctx context.Context, name string) (inode uint64, isDir bool, err error) {
	attr, err := t.c.Lstat(ctx, name)
	return uint64(attr.Inode), attr.IsDir(), err
}

func (t trashTree) List(ctx context.Context, dir string) (map[string]undelete.File, error) {
	entries, err := t.c.List(ctx, dir)
	files := make(map[string]undelete.File, len(entries))
	for _, e := range entries {
		a := e.Attr
		files[e.Name] = undelete.File{Dir: a.IsDir(), Born: a.Btime.UnixNano(), Modified: a.Mtime.UnixNano(), Changed: a.Ctime.UnixNano()}
	}
	return files, err
}

func (t trashTree) MkdirAll(ctx context.Context, name string, mode uint32) error {
	return t.c.MkdirAll(ctx, name, mode)
}
