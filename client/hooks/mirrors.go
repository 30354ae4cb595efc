package hooks

import (
	"context"
	"iter"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/internal/parts"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// MirrorEnd has the calls that a mirror makes about one of its two volumes; proto/mirror.proto
// describes them. They need the right to manage volumes.
type MirrorEnd struct {
	c   *clientParts
	dir string
}

// Mirror returns those calls for the volume at dir.
func Mirror(c *client.Client, dir string) MirrorEnd { return MirrorEnd{parts.Of(c), dir} }

// call sends an idempotent request that names the volume by its path.
func call[R any](ctx context.Context, e MirrorEnd, op string, send func(context.Context, *pb.Caller, []byte) (*R, error)) (*R, error) {
	path, err := e.c.LivePath(ctx, op, e.dir)
	if err != nil {
		return nil, err
	}
	return session.Call(ctx, e.c.Sessions, *e.c.Cred, op, proto.Ref{Text: e.dir}, func(ctx context.Context, who *pb.Caller) (*R, error) {
		return send(ctx, who, path)
	})
}

func callMirrors[Q, R any](ctx context.Context, e MirrorEnd, op string,
	method func(pb.MirrorsClient, context.Context, *Q, ...grpc.CallOption) (*R, error), request func(*pb.Caller, []byte) *Q,
) (*R, error) {
	return call(ctx, e, op, func(ctx context.Context, who *pb.Caller, path []byte) (*R, error) {
		return method(pb.NewMirrorsClient(e.c.Conn), ctx, request(who, path))
	})
}

// Records returns the volume's mirrors. Without manage it needs no right.
func (e MirrorEnd) Records(ctx context.Context, manage bool) (*pb.GetMirrorsReply, error) {
	return callMirrors(ctx, e, "mirror", pb.MirrorsClient.GetMirrors, func(who *pb.Caller, path []byte) *pb.GetMirrorsRequest {
		return &pb.GetMirrorsRequest{Caller: who, Path: path, Manage: manage}
	})
}

// Writers names some other clients that have a file of the volume open for writing.
func (e MirrorEnd) Writers(ctx context.Context) ([]string, error) {
	reply, err := callMirrors(ctx, e, "mirror", pb.MirrorsClient.GetMirrors, func(who *pb.Caller, path []byte) *pb.GetMirrorsRequest {
		return &pb.GetMirrorsRequest{Caller: who, Path: path, Writers: true}
	})
	return reply.GetWriters(), err
}

// Record stores the next version of a record. newRole must be set if that has another role.
func (e MirrorEnd) Record(ctx context.Context, m *pb.Mirror, newRole bool) error {
	method := pb.MirrorsClient.UpdateMirror
	if newRole {
		method = pb.MirrorsClient.SetMirror
	}
	_, err := callMirrors(ctx, e, "record the mirror of", method, func(who *pb.Caller, path []byte) *pb.SetMirrorRequest {
		return &pb.SetMirrorRequest{Caller: who, Path: path, Mirror: m}
	})
	return err
}

// Lock is [client.Client.LockVolume], which refuses a target. If a promotion ends the lock and the client's
// session survives, the volume stays read-only for it even after unlock, until it locks it again.
func (e MirrorEnd) Lock(ctx context.Context) (unlock func(context.Context) error, err error) {
	return e.c.LockVolume(ctx, e.dir, true, "")
}

// Pin keeps a snapshot from being deleted until the client's session or the leader's term ends.
func (e MirrorEnd) Pin(ctx context.Context, id proto.SnapshotID) error {
	_, err := callMirrors(ctx, e, "pin a snapshot of", pb.MirrorsClient.PinSnapshot, func(who *pb.Caller, path []byte) *pb.PinSnapshotRequest {
		return &pb.PinSnapshotRequest{Caller: who, Path: path, Id: uint32(id)}
	})
	return err
}

// Diff is [client.Client.DiffSnapshots], but an inode also counts as modified if its flags differ or it has
// gained names. Two snapshots always give the same order.
func (e MirrorEnd) Diff(ctx context.Context, from, to string) iter.Seq2[client.SnapshotChange, error] {
	return e.c.DiffSnapshots(ctx, e.dir, from, to, true)
}

// Locate calls found for each of some relative paths in a snapshot, with its attributes there and its
// inode in the live tree, or 0 if that has no name.
func (e MirrorEnd) Locate(ctx context.Context, id proto.SnapshotID, paths []string, found func(path string, attr client.Attr, live proto.InodeID)) error {
	const batchBytes, pathOverhead = 512 << 10, 128
	for len(paths) > 0 {
		var batch [][]byte
		for size := 0; size < batchBytes && len(batch) < len(paths); {
			name := paths[len(batch)]
			batch, size = append(batch, []byte(name)), size+len(name)+pathOverhead
		}
		reply, err := callMirrors(ctx, e, "look into a snapshot of", pb.MirrorsClient.LocatePaths, func(who *pb.Caller, path []byte) *pb.LocatePathsRequest {
			return &pb.LocatePathsRequest{Caller: who, Path: path, Snapshot: uint32(id), Paths: batch}
		})
		if err != nil {
			return err
		}
		if len(reply.Found) == 0 || len(reply.Found) > len(batch) {
			return proto.E(proto.IO, "look into a snapshot of", e.dir, "the reply does not match the request")
		}
		for _, at := range reply.Found {
			found(paths[0], wire.Attr(at.Attr), proto.InodeID(at.Live))
			paths = paths[1:]
		}
	}
	return nil
}

// ChangedChunks yields, in order, the indexes of the chunks in which two snapshots of a file may
// differ below the smaller of their sizes. An error ends the sequence.
func (e MirrorEnd) ChangedChunks(ctx context.Context, was, is proto.InodeID, from uint64) iter.Seq2[uint64, error] {
	return func(yield func(uint64, error) bool) {
		for {
			reply, err := callMirrors(ctx, e, "compare snapshots of", pb.MirrorsClient.DiffChunks, func(who *pb.Caller, path []byte) *pb.DiffChunksRequest {
				return &pb.DiffChunksRequest{Caller: who, Path: path, Old: uint64(was), New: uint64(is), From: from}
			})
			if err != nil {
				yield(0, err)
				return
			}
			for _, index := range reply.Indexes {
				if !yield(index, nil) {
					return
				}
			}
			if reply.Next <= from {
				return
			}
			from = reply.Next
		}
	}
}

// Lost yields the files of a snapshot, or with id 0 of the live tree, that have missing chunks. It needs
// no right. An error ends the sequence.
func (e MirrorEnd) Lost(ctx context.Context, id proto.SnapshotID) iter.Seq2[*pb.LostFile, error] {
	return func(yield func(*pb.LostFile, error) bool) {
		for last := (&pb.ListLostReply{}); ; {
			page, err := call(ctx, e, "look for lost data in", func(ctx context.Context, who *pb.Caller, path []byte) (*pb.ListLostReply, error) {
				return pb.NewLossesClient(e.c.Conn).ListLost(ctx, &pb.ListLostRequest{Caller: who, Path: path, Snapshot: uint32(id), Slot: last.Slot, Cookie: last.Cookie})
			})
			if err != nil {
				yield(nil, err)
				return
			}
			for _, file := range page.GetFiles() {
				if !yield(file, nil) {
					return
				}
			}
			if last = page; page.GetSlot() == 0 {
				return
			}
		}
	}
}
