package restore

import (
	"context"
	"errors"
	"os"

	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/transfer"
	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/internal/erasure"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A master that was restored from a backup does not know the shards that were written since. It
// asks for their trailers, and gives those that it needs new ids.

// maxDescribed bounds the trailers in a page, and its replicas. Each costs a seek, and the master takes
// a long pause for a stopped chunkserver.
const maxDescribed = 256

// describeShard reads the trailer of a shard that is in service or among aside. The result has no
// coding if that fails.
func (c *Reconciler) describeShard(id proto.ChunkID, aside map[proto.ChunkID]replica.Quarantined) *pb.FoundShard {
	found := &pb.FoundShard{Chunk: uint64(id)}
	q := aside[id]
	if r := c.replicas.FindConfirmed(id); r != nil {
		q.State = c.replicas.State(id)
		if at := r.Locate(); at.Present {
			q.Folder, q.Path = at.Volume, at.Path
		}
	}
	if q.Folder == nil || q.State.GetLength() < erasure.MaxTrailer {
		return found
	}
	trailer, index := make([]byte, erasure.MaxTrailer), 0
	file, err := q.Folder.OpenFile(q.Path, os.O_RDONLY)
	if err == nil {
		_, err = file.ReadAt(trailer, int64(q.State.Length)-erasure.MaxTrailer)
		err = errors.Join(err, file.Close())
	}
	if err == nil {
		found.Coding, index, err = erasure.ParseTrailer(trailer)
	}
	if err != nil { // also after an encoding that was never finished
		q.Folder.Log().Info("shard has no readable trailer", "chunk", id, "error", err)
	}
	found.Index = uint32(index)
	return found
}

// renameShard moves a shard to a new id. It copies the shard, because the id is part of the file.
// If that fails, the shard goes to quarantine and the master rebuilds it.
func (c *Reconciler) renameShard(ctx context.Context, cmd *pb.ShardRenaming, epoch uint64) error {
	from := proto.ChunkID(cmd.From)
	r := c.replicas.FindConfirmed(from)
	if r == nil {
		return nil
	}
	at := r.Locate()
	copyErr := c.copyShard(ctx, r, at.Version, cmd)
	if ctx.Err() != nil { // the step is repeated
		return ctx.Err()
	}
	if err := c.replicas.Quarantine(from, epoch, copyErr != nil); err != nil {
		return err
	}
	if copyErr == nil {
		copyErr = at.Volume.Remove(at.Volume.QuarantinePath(at.Path, epoch))
	}
	if copyErr != nil {
		at.Volume.Log().Warn("cannot rename a shard for the restored master", "chunk", from, "to", proto.ChunkID(cmd.To), "error", copyErr)
	}
	return nil
}

func (c *Reconciler) copyShard(ctx context.Context, r *replica.Replica, version proto.Version, cmd *pb.ShardRenaming) error {
	found := c.describeShard(r.ID(), nil)
	tag, err := r.Tag()
	var history changes.History
	if err == nil {
		history, err = r.History()
	}
	if err == nil {
		err = transfer.VerifyShard(ctx, r, found.Coding, int(found.Index))
	}
	if err == nil {
		err = c.store.MakeAuthoritative(r.ID(), version)
	}
	if err != nil {
		return err
	}
	ctx = replica.WithHistory(replica.WithTag(ctx, tag), replica.Known(history))
	return c.store.Copy(ctx, proto.ChunkID(cmd.To), proto.Version(cmd.Version), transfer.LocalSource(c.store, r.UUID(), version).Read)
}
