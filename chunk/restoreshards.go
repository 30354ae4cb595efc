package chunk

import (
	"context"
	"errors"
	"os"

	"github.com/distrifs/distrifs/internal/erasure"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A master that was restored from a backup does not know the shards that were written since. It asks
// for their trailers, and gives those that it needs new ids.

// maxDescribed bounds the trailers in a page. Each costs a seek, and the master takes a long pause
// for a stopped chunkserver.
const maxDescribed = 256

// describeShard reads the trailer of a shard that is in service or among aside. The result has no
// coding if that fails.
func (s *Store) describeShard(id proto.ChunkID, aside map[proto.ChunkID]quarantined) *pb.FoundShard {
	found := &pb.FoundShard{Chunk: uint64(id)}
	q := aside[id]
	if r := s.findConfirmed(id); r != nil {
		q.state = s.replicaState(id)
		r.mu.RLock()
		if r.state == whole {
			q.folder, q.path = r.folder, r.path()
		}
		r.mu.RUnlock()
	}
	if q.folder == nil || q.state.GetLength() < erasure.MaxTrailer {
		return found
	}
	trailer, index := make([]byte, erasure.MaxTrailer), 0
	file, err := q.folder.openFile(q.path, os.O_RDONLY)
	if err == nil {
		_, err = file.ReadAt(trailer, int64(q.state.Length)-erasure.MaxTrailer)
		err = errors.Join(err, file.Close())
	}
	if err == nil {
		found.Coding, index, err = erasure.ParseTrailer(trailer)
	}
	if err != nil { // also after an encoding that was never finished
		q.folder.log.Info("shard has no readable trailer", "chunk", id, "error", err)
	}
	found.Index = uint32(index)
	return found
}

// renameShard moves a shard to a new id. It copies the shard, because the id is part of the file.
// If that fails, the shard goes to quarantine and the master rebuilds it.
func (s *Store) renameShard(ctx context.Context, order *pb.ShardRenaming, epoch uint64) error {
	from := proto.ChunkID(order.From)
	r := s.findConfirmed(from)
	if r == nil {
		return nil
	}
	r.mu.RLock()
	folder, path, version := r.folder, r.quarantinePath(epoch), r.version
	r.mu.RUnlock()
	copyErr := s.copyShard(ctx, r, version, order)
	if ctx.Err() != nil { // the step is repeated
		return ctx.Err()
	}
	if err := s.quarantine(from, epoch, copyErr != nil); err != nil {
		return err
	}
	if copyErr == nil {
		copyErr = folder.remove(path)
	}
	if copyErr != nil {
		folder.log.Warn("cannot rename a shard for the restored master", "chunk", from, "to", proto.ChunkID(order.To), "error", copyErr)
	}
	return nil
}

func (s *Store) copyShard(ctx context.Context, r *replica, version proto.Version, order *pb.ShardRenaming) error {
	found := s.describeShard(r.id, nil)
	layout, err := erasure.LayoutOf(found.Coding)
	if err == nil {
		err = r.verifyShard(ctx, &shardSet{coding: found.Coding, layout: layout}, int(found.Index))
	}
	if err == nil {
		err = s.LetStand(r.id, version)
	}
	if err != nil {
		return err
	}
	return s.Copy(ctx, proto.ChunkID(order.To), proto.Version(order.Version), (&local{s, r.name(), version}).Read)
}
