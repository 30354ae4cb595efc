package chunk

import (
	"context"
	"fmt"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Where every replica of a chunk is damaged, the chunk is not lost yet: the damage may be in other blocks at each, or
// a chunkserver that was given up long ago may still have what is missing. The table says what a block was. So one that
// matches its entry is the right one, wherever it comes from, and whatever else the other has.

// mend carries out the master's order with the others as sources.
func (s *session) mend(ctx context.Context, id proto.ChunkID, order *pb.MendChunk) error {
	var others []Source
	for _, holder := range order.Holders {
		if holder.Replica == nil {
			continue
		}
		if other := s.sourceOf(holder.Replica, id, &pb.CopyChunk{Version: holder.Version}); other != nil {
			defer other.Close()
			others = append(others, other)
		}
	}
	return s.store.Mend(ctx, id, proto.Version(order.Version), others)
}

// Mend replaces the damaged blocks of a replica of version v by those of others that match its table. It is sound
// when Mend returns nil, durably. DataCorrupt: nobody has one of the blocks; those that were found stay.
//
// Whoever writes to the replica meanwhile goes on: what he writes has an entry of its own.
func (s *Store) Mend(ctx context.Context, id proto.ChunkID, v proto.Version, others []Source) error {
	r := s.find(id)
	if r == nil {
		return proto.E(proto.NoReplica, "repair", fmt.Sprintf("chunk %v", id), "")
	}
	if block, ok := r.corrupt.first(); ok { // if nobody has this one, the others need not be looked at
		if _, err := r.mendBlock(ctx, v, block, others); err != nil {
			return err
		}
	}
	for block, more := int64(0), true; more; block++ {
		var err error
		if more, err = r.mendBlock(ctx, v, block, others); err != nil {
			return err
		}
	}
	if err := r.sync(false); err != nil {
		return err
	}
	r.corrupt.clear()
	s.changes.note(id, true)
	return nil
}

// mendBlock replaces a block if it is damaged. more: the replica goes on behind it.
func (r *replica) mendBlock(ctx context.Context, v proto.Version, block int64, others []Source) (more bool, err error) {
	sound, more, err := r.matches(v, block)
	for _, other := range others {
		if err != nil || sound {
			return more, err
		}
		if r.takeFrom(ctx, other, block) != nil && ctx.Err() != nil {
			return false, context.Cause(ctx)
		}
		sound, more, err = r.matches(v, block) // somebody may have written to it, and so made it whole
	}
	if err == nil && !sound {
		err = r.fail(proto.DataCorrupt, "repair", fmt.Sprintf("no replica has a valid copy of block %d", block), nil)
	}
	return more, err
}

// matches tells whether a block matches its entry. A replica has none behind its length.
func (r *replica) matches(v proto.Version, block int64) (sound, more bool, err error) {
	exclusive, err := r.lockForRead("repair", v)
	if err != nil {
		return false, false, err
	}
	defer r.unlock(exclusive)
	blocks := blocksOf(r.length)
	if block >= blocks {
		return true, false, nil
	}
	s := getScratch()
	defer s.release()
	if err := r.readBlocks(s.block[:], block*blockSize); isShortage(err) {
		return false, false, err
	} else if err == nil {
		_, sound = r.table.verify(block, s.block[:])
	}
	return sound, block+1 < blocks, r.exists("repair")
}

// takeFrom puts another's block into the place of a damaged one, if it matches the table.
func (r *replica) takeFrom(ctx context.Context, other Source, block int64) error {
	s := getScratch()
	defer s.release()
	var sum [1]uint32
	n, err := other.Read(ctx, uint64(block*blockSize), s.block[:], sum[:])
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.exists("repair"); err != nil {
		return err
	}
	if err := r.open(); err != nil {
		return err
	}
	clear(s.block[max(0, min(int64(n), r.length-block*blockSize)):])
	if _, ok := r.table.verify(block, s.block[:]); !ok {
		return r.fail(proto.DataCorrupt, "repair", fmt.Sprintf("block %d differs on the source replica", block), nil)
	}
	r.writes++ // there is something to sync
	if _, err := r.file.WriteAt(s.block[:], block*blockSize); err != nil {
		return r.folder.failed("repair", r.subject(), err)
	}
	return nil
}
