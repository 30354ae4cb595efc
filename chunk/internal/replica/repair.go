package replica

import (
	"bytes"
	"context"
	"fmt"
	"hash/crc32"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/proto"
)

// A chunk is not lost yet when every replica is damaged: the damage may be in different blocks. A
// block of an up-to-date replica is the right one if it matches its entry in the checksum table.
//
// A chunkserver that was given up long ago may have the block too. But it may have missed an
// overwrite that kept the checksum, so its block must also equal the damaged one, apart from one
// spot that is too short to hold such an overwrite.

// outdatedSource is a Source that may have missed writes.
type outdatedSource struct{ Source }

// Lagging tells Repair or MendTorn that a source may have missed writes.
func Lagging(from Source) Source { return outdatedSource{from} }

// differInOneSpot reports whether two blocks differ only within four adjacent bytes. No change of
// that size keeps a block's CRC-32C.
func differInOneSpot(a, b *[chunkfile.BlockSize]byte) bool {
	first := 0
	for first < len(a) && a[first] == b[first] {
		first++
	}
	rest := min(first+crc32.Size, len(a))
	return bytes.Equal(a[rest:], b[rest:])
}

// Repair replaces the damaged blocks of a replica of version v with blocks from others that match
// its checksum table. On success the replica is durably sound. DataCorrupt means that no source
// has one of the blocks; those that were found stay. Concurrent writes continue, because each
// brings its own table entry.
func (r *Replica) Repair(ctx context.Context, v proto.Version, others []Source) error {
	if block, ok := r.corrupt.first(); ok { // fail early if no source has the known bad block
		if _, err := r.repairBlock(ctx, v, block, others); err != nil {
			return err
		}
	}
	for block, more := int64(0), true; more; block++ {
		var err error
		if more, err = r.repairBlock(ctx, v, block, others); err != nil {
			return err
		}
	}
	if err := r.flush(false); err != nil {
		return err
	}
	r.corrupt.clear()
	r.set.changes.Note(r.id, true)
	return nil
}

// repairBlock replaces a block if it is damaged. more reports whether the replica has further
// blocks.
func (r *Replica) repairBlock(ctx context.Context, v proto.Version, block int64, others []Source) (more bool, err error) {
	sound, more, err := r.matches(v, block)
	for _, other := range others {
		if err != nil || sound {
			return more, err
		}
		if r.takeFrom(ctx, other, block) != nil && ctx.Err() != nil {
			return false, context.Cause(ctx)
		}
		sound, more, err = r.matches(v, block) // a concurrent write may have repaired it too
	}
	if err == nil && !sound {
		err = r.fail(proto.DataCorrupt, "repair", fmt.Sprintf("no replica has a valid copy of block %d", block), nil)
	}
	return more, err
}

// matches reports whether a block matches its entry. Blocks after the length count as sound.
func (r *Replica) matches(v proto.Version, block int64) (sound, more bool, err error) {
	r, exclusive, err := r.lockForRead("repair", v)
	if err != nil {
		return false, false, err
	}
	defer r.unlock(exclusive)
	blocks := chunkfile.BlocksOf(r.length)
	if block >= blocks {
		return true, false, nil
	}
	s := getScratch()
	defer s.release()
	if err := r.readBlocks(s.block[:], block*chunkfile.BlockSize); datadir.IsShortage(err) {
		return false, false, err
	} else if err == nil {
		_, sound = r.table.Verify(block, s.block[:])
	}
	return sound, block+1 < blocks, r.exists("repair")
}

// takeFrom overwrites a damaged block with the source's, if that matches the table.
func (r *Replica) takeFrom(ctx context.Context, other Source, block int64) error {
	s := getScratch()
	defer s.release()
	var sum [1]uint32
	n, err := other.Read(ctx, uint64(block*chunkfile.BlockSize), s.block[:], sum[:])
	if err != nil {
		return err
	}
	r.wlock()
	defer r.wunlock()
	if err := r.exists("repair"); err != nil {
		return err
	}
	if err := r.open(); err != nil {
		return err
	}
	clear(s.block[max(0, min(int64(n), r.length-block*chunkfile.BlockSize)):])
	if _, ok := r.table.Verify(block, s.block[:]); !ok {
		return r.fail(proto.DataCorrupt, "repair", fmt.Sprintf("block %d differs on the source replica", block), nil)
	}
	ours := getScratch()
	defer ours.release()
	err = r.readBlocks(ours.block[:], block*chunkfile.BlockSize)
	if datadir.IsShortage(err) {
		return err
	}
	if _, sound := r.table.Verify(block, ours.block[:]); err == nil && sound {
		return nil // a write has replaced it meanwhile, and may have kept the checksum
	}
	if _, outdated := other.(outdatedSource); outdated && (err != nil || !differInOneSpot(&ours.block, &s.block)) {
		return r.fail(proto.DataCorrupt, "repair", fmt.Sprintf("block %d of the source replica may be out of date", block), nil)
	}
	r.writes++ // there is something to sync
	if _, err := r.file.WriteAt(s.block[:], block*chunkfile.BlockSize); err != nil {
		return r.volume.Failed("repair", r.subject(), err)
	}
	return nil
}
