package client

import (
	"context"
	"iter"
	"unicode/utf8"

	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// SnapshotChangeKind says what has happened between two snapshots.
type SnapshotChangeKind int

// A rename is a removal and an addition of one inode; what is below a renamed directory is not
// reported. Every name below a new or deleted directory is.
const (
	// SnapshotRemoved is a name that only the first snapshot has for the inode.
	SnapshotRemoved = SnapshotChangeKind(pb.DiffChange_REMOVED)
	// SnapshotAdded is a name that only the second snapshot has for the inode.
	SnapshotAdded = SnapshotChangeKind(pb.DiffChange_ADDED)
	// SnapshotModified is an inode whose mode, owner, modification time, data or extended attributes
	// differ. It is reported once for each of its names in the second snapshot.
	SnapshotModified = SnapshotChangeKind(pb.DiffChange_MODIFIED)
)

// SnapshotChange is one difference between two snapshots. proto.InodeID.FileNumber tells which
// changes are about the same file.
type SnapshotChange struct {
	Kind   SnapshotChangeKind
	Path   string        // relative to the volume, whose root is "."
	Parent proto.InodeID // the directory, in the snapshot that has the name; 0 for the root

	// Old and New describe the inode in each snapshot, and are nil where it does not exist.
	Old, New *Attr
	// Data and Xattrs say that these differ, for SnapshotModified. Data that was rewritten with the
	// same bytes differs. ACLs are among the extended attributes.
	Data, Xattrs bool
	// Live and LiveParent are the inode and Parent in the live tree, or 0 if they have no name there.
	Live, LiveParent proto.InodeID
	// OwnPolicy says, for SnapshotAdded, that the inode has another storage policy than it would
	// inherit from Parent. See [Client.CopyPolicy].
	OwnPolicy bool
	// Recovered says that the last change of the live file was the master's: it has recovered the
	// length that a dead writer or a power cut left, and may have set the file's times.
	Recovered bool
	// Writer names a client that has the live file open for writing, if there is one.
	Writer string
}

// DiffSnapshots yields the changes from one snapshot of the volume at dir to another, older or newer,
// in no particular order. If from is empty, every name is added, after its parent. It needs the right
// to manage volumes. An error ends the sequence.
//
// Either name may be [proto.LiveTree]. What changes during such a diff may be missed or reported
// twice.
//
// The cost follows the number of changes, except that the master walks the directories until it has
// found the names of the files that were modified in place.
func (c *Client) DiffSnapshots(ctx context.Context, dir, from, to string) iter.Seq2[SnapshotChange, error] {
	return c.diffSnapshots(ctx, dir, from, to, false)
}

func (c *Client) diffSnapshots(ctx context.Context, dir, from, to string, exact bool) iter.Seq2[SnapshotChange, error] {
	const op = "compare snapshots of"
	return func(yield func(SnapshotChange, error) bool) {
		if !utf8.ValidString(from) || !utf8.ValidString(to) {
			yield(SnapshotChange{}, proto.E(proto.Invalid, op, dir, "a snapshot's name is not valid UTF-8"))
			return
		}
		for page := (&pb.DiffSnapshotsReply{}); ; {
			cursor := page.Cursor
			var err error
			page, err = callWithPath(ctx, c, op, dir, func(ctx context.Context, who *pb.Caller, path []byte) (*pb.DiffSnapshotsReply, error) {
				return pb.NewSnapshotDiffClient(c.conn).DiffSnapshots(ctx, &pb.DiffSnapshotsRequest{Caller: who, Path: path, From: from, To: to, Cursor: cursor, Exact: exact})
			})
			if err != nil {
				yield(SnapshotChange{}, err)
				return
			}
			for _, change := range page.Changes {
				if !yield(snapshotChange(change), nil) {
					return
				}
			}
			if page.Cursor == nil {
				return
			}
		}
	}
}

func snapshotChange(c *pb.DiffChange) SnapshotChange {
	attr := func(a *pb.Attr) *Attr {
		if a == nil {
			return nil
		}
		return new(wire.Attr(a))
	}
	return SnapshotChange{
		Kind: SnapshotChangeKind(c.Kind), Path: string(c.Path), Parent: proto.InodeID(c.Parent), Old: attr(c.Old), New: attr(c.New),
		Data: c.Data, Xattrs: c.Xattrs, OwnPolicy: c.OwnPolicy, Recovered: c.Recovered, Writer: c.Writer,
		Live: proto.InodeID(c.Live), LiveParent: proto.InodeID(c.LiveParent),
	}
}
