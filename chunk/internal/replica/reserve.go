package replica

import (
	"errors"
	"fmt"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// A replica's reservation is the blocks for which fallocate has promised space. They stay allocated
// until Release: zeroing, recovery and resync write zeros there instead of punching a hole. Neither
// Reserve nor Release changes a byte or the length, so they need no order with the chain's writes.

// Reserve allocates blocks and adds them to the reservation. With create, an absent replica is created
// at version v. Without sync, that is as durable as a write. If the disk refuses, nothing stays allocated.
func (s *Set) Reserve(id proto.ChunkID, v proto.Version, blocks blockset.Set, create, sync bool) error {
	if err := s.checkBlocks("reserve", id, blocks); err != nil {
		return err
	}
	r, err := s.lockForWrite("reserve", id, v, create)
	if err != nil {
		return err
	}
	if r.state == absent {
		err = s.create(r, notCompact, 0, func() error { return r.finishWrite(r.reserve(blocks)) })
	} else if err = r.serves("reserve", v); err == nil {
		err = r.reserveIn(blocks)
	}
	if r.wunlock(); err != nil || !sync {
		return err
	}
	return r.Sync(v)
}

// notCompact is a length that selects format 1, which alone has room for a reservation.
const notCompact = chunkfile.MaxCompactBlocks * chunkfile.BlockSize

// Release takes blocks out of the reservation, and frees those of them that hold only zeros. It
// returns the remaining reservation. Any version will do.
func (s *Set) Release(id proto.ChunkID, blocks blockset.Set) (blockset.Set, error) {
	if err := s.checkBlocks("release", id, blocks); err != nil {
		return nil, err
	}
	r, err := s.lockForWrite("release", id, 0, false)
	if err != nil {
		return nil, err
	}
	defer r.wunlock()
	if err := r.exists("release"); err != nil {
		return nil, err
	}
	if err := r.open(); err != nil {
		return nil, err
	}
	return r.release(blocks)
}

func (s *Set) checkBlocks(op string, id proto.ChunkID, blocks blockset.Set) error {
	if end := blocks.Hull().End; end > uint64(s.identity.Layout().Blocks()) {
		return proto.E(proto.Range, op, fmt.Sprintf("chunk %v", id), fmt.Sprintf("block %d is beyond the chunk size", end-1))
	}
	return nil
}

// reservation needs mu, and an open file.
func (r *Replica) reservation() (blockset.Set, error) {
	if r.flags&chunkfile.FlagReserved == 0 {
		return nil, nil
	}
	s := getScratch()
	defer s.release()
	bitmap := s.block[:chunkfile.ReservationSize]
	if n, err := r.file.ReadAt(bitmap, r.layout().ReservationAt()); n < len(bitmap) {
		return nil, r.volume.Failed("read reservation of", r.subject(), err)
	}
	return r.layout().DecodeReservation(bitmap), nil
}

// reserveIn is reserve for a replica that has its name. Needs mu for writing.
func (r *Replica) reserveIn(blocks blockset.Set) error {
	if err := r.volume.Responsive(); err != nil {
		return err
	}
	return r.modify(func() error { return r.reserve(blocks) })
}

// reserve needs mu for writing, an open file, and a dirty interval.
func (r *Replica) reserve(blocks blockset.Set) error {
	had, err := r.reservation()
	added := r.layout().UnitsCovering(blocks).Minus(had)
	if err != nil || len(added) == 0 {
		return err
	}
	if err := r.expandFor(notCompact); err != nil {
		return err
	}
	if err = r.allocate(added); err == nil {
		err = r.markReserved()
	}
	if err != nil { // a filesystem keeps what it had allocated before it ran out
		return errors.Join(err, r.freeZeros(added, had))
	}
	return r.writeReservation(had.Union(added))
}

func (r *Replica) writeReservation(blocks blockset.Set) error {
	if _, err := r.file.WriteAt(r.layout().EncodeReservation(blocks), r.layout().ReservationAt()); err != nil {
		return r.volume.Failed("write reservation of", r.subject(), err)
	}
	return nil
}

// allocate has the disk allocate all that writes to the blocks need.
func (r *Replica) allocate(blocks blockset.Set) error {
	for _, run := range blocks {
		first, n := int64(run.Start), int64(run.End-run.Start)
		err := r.file.Allocate(first*chunkfile.BlockSize, n*chunkfile.BlockSize)
		if err == nil {
			err = disk.Unshare(r.file, first*chunkfile.BlockSize, n*chunkfile.BlockSize) // see reflink.go
		}
		if err == nil {
			err = r.file.Allocate(r.layout().TableAt()+first*chunkfile.EntrySize, n*chunkfile.EntrySize)
		}
		if err != nil {
			return r.volume.Failed("reserve space in", r.subject(), err)
		}
	}
	return nil
}

// markReserved sets the flag that makes room for the bitmap.
func (r *Replica) markReserved() error {
	if r.flags&chunkfile.FlagReserved != 0 {
		return nil
	}
	if err := r.writeFooter(r.flags | chunkfile.FlagReserved); err != nil || r.state == absent { // this is its first footer
		return err
	}
	return r.syncFooter()
}

// release syncs the bitmap first, so that no bit outlives its space. Needs mu for writing, and an
// open file.
func (r *Replica) release(blocks blockset.Set) (left blockset.Set, err error) {
	had, err := r.reservation()
	left = had.Minus(r.layout().UnitsWithin(blocks))
	released := had.Minus(left)
	if err != nil || len(released) == 0 {
		return left, err
	}
	if err := r.volume.Responsive(); err != nil {
		return nil, err
	}
	if err := r.writeReservation(left); err != nil { // a full disk fails this, and loses nothing
		return nil, err
	}
	if err := r.gate().WriteSynced(r.file, r.layout().EncodeReservation(left), r.layout().ReservationAt()); err != nil {
		return nil, r.lose(r.volume.Failed("sync", r.subject(), err)) // L9
	}
	return left, r.freeZeros(released, left)
}

// freeZeros punches out those of the blocks that hold only zeros, and the end of the table if
// neither the data nor the reserved blocks need it.
func (r *Replica) freeZeros(blocks, reserved blockset.Set) error {
	used := uint64(chunkfile.BlocksOf(r.length))
	for _, run := range blocks {
		end := run.End * chunkfile.BlockSize
		limit := min(end, used*chunkfile.BlockSize)
		for off := run.Start * chunkfile.BlockSize; off < end; {
			data, err := r.next(true, off, limit)
			if data >= limit {
				data = end
			}
			if err == nil {
				err = r.punchFile(int64(off), int64(data))
			}
			if off = data; err == nil && off < end {
				off, err = r.next(false, data, limit)
			}
			if err != nil {
				return err
			}
		}
	}
	pages := chunkfile.BlocksOf(int64(max(used, reserved.Hull().End, 1)) * chunkfile.EntrySize)
	return r.punchFile(r.layout().TableAt()+pages*chunkfile.BlockSize, r.layout().FileSize())
}

func (r *Replica) punchFile(off, end int64) error {
	if off >= end {
		return nil
	}
	if err := r.file.PunchHole(off, end-off); err != nil {
		return r.volume.Failed("punch hole in", r.subject(), err)
	}
	return nil
}

// erase makes whole blocks of the file read as zeros, and frees those that are not reserved. With
// rewrite it also writes the reserved blocks that read as zeros already. It leaves the table alone.
// Needs mu for writing, and an open file.
func (r *Replica) erase(off, end int64, rewrite bool) error {
	reserved, err := r.reservation()
	if err != nil {
		return err
	}
	for _, run := range reserved.Inside(blockset.Within(uint64(off), uint64(end))) {
		from, to := int64(run.Start)*chunkfile.BlockSize, int64(run.End)*chunkfile.BlockSize
		if err := r.punchFile(off, from); err != nil {
			return err
		}
		if err := r.fillWithZeros(from, to, rewrite); err != nil {
			return err
		}
		off = to
	}
	return r.punchFile(off, end)
}

func (r *Replica) fillWithZeros(off, end int64, rewrite bool) error {
	p := piecePool.Get().(*piece)
	defer piecePool.Put(p)
	for ; off < end; off += CopyPiece {
		part := p.data[:min(CopyPiece, end-off)]
		if !rewrite {
			if n, _ := r.file.ReadAt(part, off); n == len(part) && chunkfile.IsZero(part) { // what cannot be read is written
				continue
			}
		}
		clear(part)
		if _, err := r.file.WriteAt(part, off); err != nil {
			return r.volume.Failed("write to", r.subject(), err)
		}
	}
	return nil
}

// reservedSource is a Source whose reservation is known.
type reservedSource struct {
	Source
	blocks blockset.Set
}

// WithReservation returns a source whose copies get this reservation in place of their own.
func WithReservation(from Source, blocks blockset.Set) Source { return reservedSource{from, blocks} }

// reservationOf returns what WithReservation has given a source.
func (s *Set) reservationOf(id proto.ChunkID, from Source) (blocks blockset.Set, known bool, err error) {
	source, known := from.(reservedSource)
	return source.blocks, known, s.checkBlocks("copy", id, source.blocks)
}

// adoptReservation gives a replica that is being resynced the reservation of its source.
func (r *Replica) adoptReservation(from Source) error {
	blocks, known, err := r.set.reservationOf(r.id, from)
	if !known || err != nil {
		return err
	}
	return r.resyncWrite(func() error {
		if _, err := r.release(blockset.Of(blockset.Run{End: uint64(r.layout().Blocks())}).Minus(blocks)); err != nil {
			return err
		}
		return r.reserve(blocks)
	})
}
