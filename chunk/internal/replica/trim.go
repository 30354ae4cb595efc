package replica

import (
	"fmt"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/proto"
)

// HasTail reports whether a replica stores or reserves anything beyond a length. It is also true of
// one that is locked, because the holder may be waiting for a disk. Only a replica with a reservation
// is opened.
func (s *Set) HasTail(id proto.ChunkID, length uint64) bool {
	r := s.Find(id)
	if r == nil {
		return false
	}
	if !r.mu.TryRLock() {
		return true
	}
	there, long, v := r.state == present, uint64(r.length) > length, r.version
	reserves := there && r.flags&chunkfile.FlagReserved != 0 && r.volume.Responsive() == nil
	if r.mu.RUnlock(); long || !reserves {
		return there && long
	}
	r, exclusive, err := r.lockForRead("measure", v)
	if err != nil {
		return false
	}
	defer r.unlock(exclusive)
	reserved, _ := r.reservation() // the disk's health shows a failure
	return reserved.Minus(r.layout().UnitsWithin(r.set.blocksBeyond(length))).Count() < reserved.Count()
}

func (s *Set) blocksBeyond(length uint64) blockset.Set {
	return blockset.Of(blockset.Within(min(length, uint64(s.identity.Layout())), uint64(s.identity.Layout())))
}

// Trim durably frees what a replica of version v stores or reserves beyond a length, which is a
// positive number of whole blocks.
func (s *Set) Trim(id proto.ChunkID, v proto.Version, length uint64) error {
	if length == 0 || length%chunkfile.BlockSize != 0 || length > uint64(s.identity.Layout()) {
		return proto.E(proto.Range, "trim", fmt.Sprintf("chunk %v", id), fmt.Sprintf("%d bytes are not whole blocks of a chunk", length))
	}
	r, err := s.lockForWrite("trim", id, v, false)
	if err != nil {
		return err
	}
	if err = r.serves("trim", v); err == nil {
		err = r.trim(length)
	}
	if r.wunlock(); err != nil {
		return err
	}
	return r.flush(true)
}

// trim needs mu for writing.
func (r *Replica) trim(length uint64) error {
	if err := r.volume.Responsive(); err != nil {
		return err
	}
	if err := r.open(); err != nil {
		return err
	}
	r.mark = 0 // a release does not count as a write
	reserved, err := r.release(r.set.blocksBeyond(length))
	if err != nil || r.length <= int64(length) {
		return err
	}
	if err := historyOf(r).noteChange(r.set.identity.Clock().Now(), int64(length), r.length, changes.MaxStamp); err != nil {
		return err
	}
	return r.modify(func() error {
		if err := r.shorten(int64(length)); err != nil {
			return err
		}
		return r.freeZeros(r.set.blocksBeyond(length).Minus(reserved), reserved) // a partial block, and the end of the table
	})
}
