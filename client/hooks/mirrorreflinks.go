package hooks

import (
	"cmp"
	"context"
	"slices"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// ListReflinks calls found, in order, for the chunks that the modified or added regular files of some
// changes have gained and may share with other files.
func (e MirrorEnd) ListReflinks(ctx context.Context, changes []*client.SnapshotChange, found func(*pb.Reflink)) error {
	const op, batch = "list the reflinks of", 1024
	for from := uint64(0); len(changes) > 0; {
		req := &pb.ListReflinksRequest{From: from}
		for _, c := range changes[:min(len(changes), batch)] {
			var old proto.InodeID
			if c.Old != nil {
				old = c.Old.Inode
			}
			req.Old, req.New = append(req.Old, uint64(old)), append(req.New, uint64(c.New.Inode))
		}
		reply, err := call(ctx, e, op, func(ctx context.Context, who *pb.Caller, path []byte) (*pb.ListReflinksReply, error) {
			req.Caller, req.Path = who, path
			return pb.NewReflinksClient(e.c.Conn).ListReflinks(ctx, req)
		})
		if err != nil {
			return err
		}
		if int(reply.Done) > len(req.New) || reply.Done == 0 && reply.Next <= from {
			return proto.E(proto.IO, op, e.dir, "the reply does not match the request")
		}
		for _, place := range reply.Found {
			found(place)
		}
		changes, from = changes[reply.Done:], reply.Next
	}
	return nil
}

// FindReflinks calls found with one place for each of some shared chunks that a snapshot has. The master
// walks the snapshot until it has found them all.
func (e MirrorEnd) FindReflinks(ctx context.Context, id proto.SnapshotID, chunks []uint64, found func(*pb.Reflink)) error {
	for batch := range slices.Chunk(chunks, 1<<16) {
		req := &pb.FindReflinksRequest{Snapshot: uint32(id), Chunks: slices.Clone(batch)}
		for more := true; more; more = req.Cursor != nil {
			reply, err := call(ctx, e, "find the reflinks of", func(ctx context.Context, who *pb.Caller, path []byte) (*pb.FindReflinksReply, error) {
				req.Caller, req.Path = who, path
				return pb.NewReflinksClient(e.c.Conn).FindReflinks(ctx, req)
			})
			if err != nil {
				return err
			}
			seen := map[uint64]bool{}
			for _, place := range reply.Found {
				seen[place.Chunk] = true
				found(place)
			}
			req.Chunks, req.Cursor = slices.DeleteFunc(req.Chunks, func(chunk uint64) bool { return seen[chunk] }), reply.Cursor
		}
	}
	return nil
}

// Reflink is [client.File.CopyRange] that moves no data, because that would cross the mirror's link twice. It
// returns 0 if it can share nothing. Both files must have been opened through this end's client.
func (e MirrorEnd) Reflink(ctx context.Context, from, to *client.File, off, toOff, n int64) (int64, error) {
	src, dst := e.c.Handle(from), e.c.Handle(to)
	if src == nil || dst == nil || off < 0 || toOff < 0 || n < 0 || src.Inode() == dst.Inode() && off-toOff < n && toOff-off < n {
		return 0, proto.E(proto.Invalid, "reflink in", e.dir, "the files or ranges do not allow it")
	}
	if err := cmp.Or(src.CheckOpen("reflink"), dst.CheckWritable("reflink")); err != nil {
		return 0, err
	}
	return src.Reflink(ctx, dst, off, toOff, n)
}
