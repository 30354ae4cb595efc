package mirror

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/tools/treesync"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A round copies one snapshot, so no change at the source helps one that keeps failing. Giving it up
// wastes what it has sent, so that needs evidence that a new round would get further.

func isFull(err error) bool {
	return proto.KindOf(err) == proto.NoSpace || proto.KindOf(err) == proto.QuotaExceeded
}

// needsRollback reports whether a round may have failed on a chunk that it added to a file, and that the
// target lost before it was synced. Writing again does not bring such a chunk back.
func needsRollback(cause error) bool {
	_, rewrites := errors.AsType[*treesync.RewriteError](cause)
	_, reads := errors.AsType[*treesync.UnreadableError](cause)
	return rewrites && !reads && slices.Contains([]proto.Kind{proto.IO, proto.Timeout, proto.DataCorrupt, proto.TooFewReplicas}, proto.KindOf(cause))
}

// curedSince reports whether the source has since got rid of what a round has failed on.
func (l *link) curedSince(ctx context.Context, failed *pb.SnapshotEntry, cause error) bool {
	unreadable, _ := errors.AsType[*treesync.UnreadableError](cause)
	if unreadable == nil && !isFull(cause) || ctx.Err() != nil {
		return false
	}
	theirs, err := l.source.snapshots(ctx)
	if err != nil {
		return false
	}
	now, err := l.source.takeSnapshot(ctx, newName(theirs, sourcePrefix(l.source.record), l.Now()), l.Waiting)
	if err != nil {
		return false
	}
	defer l.source.tidy(ctx)
	if unreadable != nil {
		return l.lacksChunk(ctx, now, unreadable) && unreadable.Persists(ctx, l.source.Client)
	}
	return l.hasShrunk(ctx, failed, now) && (l.target.record.Base != 0 || l.wouldFit(ctx))
}

// lacksChunk reports whether a newer snapshot does without an unreadable chunk.
func (l *link) lacksChunk(ctx context.Context, newer *pb.SnapshotEntry, lost *treesync.UnreadableError) bool {
	c := l.source.Client
	file, err := c.GetAttr(ctx, proto.SnapshotInode(lost.File.Inode, proto.SnapshotID(newer.Id)))
	if err != nil {
		return proto.KindOf(err) == proto.Stale
	}
	index := uint64(lost.Offset / c.ChunkSize())
	for changed, err := range l.source.calls().ChangedChunks(ctx, lost.File.Inode, file.Inode, index) {
		return err == nil && changed == index
	}
	return false
}

func (l *link) hasShrunk(ctx context.Context, older, newer *pb.SnapshotEntry) bool {
	var blocks, inodes int64 // gained
	counted := map[uint32]bool{}
	for c, err := range l.source.calls().Diff(ctx, older.Name, newer.Name) {
		if err != nil {
			return false
		}
		file := cmp.Or(c.Old, c.New).Inode.FileNumber()
		for sign, attr := range map[int64]*client.Attr{-1: c.Old, 1: c.New} {
			if attr != nil && !counted[file] {
				blocks, inodes = blocks+sign*int64(attr.Blocks), inodes+sign
			}
		}
		counted[file] = true
	}
	return blocks < 0 || inodes < 0
}

// wouldFit reports whether an emptied target would have room for the source.
func (l *link) wouldFit(ctx context.Context) bool {
	theirs, errA := l.source.Client.Volume(ctx, l.source.Path)
	ours, errB := l.target.Client.Volume(ctx, l.target.Path)
	room, errC := l.target.Client.StatFSAt(ctx, l.target.root)
	if cmp.Or(errA, errB, errC) != nil {
		return false
	}
	a, b := theirs.Volume, ours.Volume
	return a.Bytes <= b.Bytes+room.FreeBytes-min(room.FreeBytes, room.UnavailableBytes) &&
		a.Files+a.Directories <= b.Files+b.Directories+room.FreeInodes
}
