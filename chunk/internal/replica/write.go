package replica

import (
	"fmt"
	"hash/crc32"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// Write puts data at off. With create, an absent replica is created at version v.
func (s *Set) Write(id proto.ChunkID, v proto.Version, at changes.Stamp, off uint64, data []byte, sums []uint32, create bool) error {
	return s.change("write", id, v, at, off, uint64(len(data)), len(data), create, func(r *Replica) error {
		return r.put(int64(off), data, sums)
	})
}

// Zero is Write for n bytes of zeros. Whole blocks become holes.
func (s *Set) Zero(id proto.ChunkID, v proto.Version, at changes.Stamp, off, n uint64, create bool) error {
	return s.change("zero", id, v, at, off, n, 0, create, func(r *Replica) error {
		return r.zero(int64(off), int64(n))
	})
}

// change locks or creates a replica, checks the request, and runs one client write on it.
func (s *Set) change(op string, id proto.ChunkID, v proto.Version, at changes.Stamp, off, n uint64, bytes int, create bool, write func(*Replica) error) error {
	if c := uint64(s.identity.Layout()); off > c || n > c-off {
		return proto.E(proto.Range, op, fmt.Sprintf("chunk %v", id), fmt.Sprintf("range %d to %d exceeds the chunk size %d", off, off+n, c))
	}
	if n > 0 {
		write = s.counting(write)
	}
	r, err := s.lockForWrite(op, id, v, create)
	if err != nil {
		return err
	}
	defer r.wunlock()
	if r.state == absent {
		return s.create(r, lengthAfter(off, n), bytes, func() error {
			historyOf(r).noteCreation(at)
			if err := historyOf(r).noteWrite(at, off, n); err != nil {
				return err
			}
			return r.finishWrite(write(r))
		})
	}
	if err := r.serves(op, v); err != nil {
		return err
	}
	if n == 0 {
		return nil
	}
	if err := r.admitWrite(op); err != nil {
		return err
	}
	r.checkServed(v)
	defer r.volume.BeginRequest().End(0, bytes)
	if err = historyOf(r).modifyRange(at, off, n, write); proto.KindOf(err) != proto.NoSpace {
		return err
	}
	moved := s.moveForWrite(r, n)
	if moved == nil {
		return err
	}
	defer moved.wunlock()
	if err := moved.admitWrite(op); err != nil {
		return err
	}
	return historyOf(moved).modifyRange(at, off, n, write)
}

// admitWrite holds the checks that only a client's write to an existing replica must pass: the
// write fences after a restore or an incomplete move, and a responsive disk. The version was
// checked before. Needs mu.
func (r *Replica) admitWrite(op string) error {
	if r.inherited && proto.Epoch(r.volume.RestoreMark().Epoch).FencesWriters(time.Now()) {
		return r.fail(proto.WrongVersion, op, "the version must be raised after the master's restore", nil)
	}
	if r.twin == r.version {
		return r.fail(proto.WrongVersion, op, "the version must be raised because another disk may have a copy", nil)
	}
	return r.volume.Responsive()
}

// modify runs write with the file open and inside a dirty interval. Client writes and resyncs of
// an existing replica both go through it. Needs mu for writing.
func (r *Replica) modify(write func() error) error {
	if err := r.open(); err != nil {
		return err
	}
	r.used.Store(true)
	if err := r.beginInterval(); err != nil {
		return err
	}
	return r.finishWrite(write())
}

// lengthAfter is the length of an empty replica after a write of n bytes at off.
func lengthAfter(off, n uint64) int64 {
	if n == 0 {
		return 0
	}
	return int64(off + n)
}

// finishWrite records the end of a write, whether it failed or not.
func (r *Replica) finishWrite(err error) error {
	r.writes++
	r.takeSyncMark(r.volume)
	r.set.identity.NoteWrite()
	r.lastWrite = time.Now()
	r.set.cache.charge(r)
	return err
}

// put writes the table entries, then the data, then any greater length. The order matters only for
// failures (see recomputeEntries), because the reply waits for all three. Needs mu for writing, an
// open file, and a dirty interval.
//
// The first bytes are allocated explicitly. Otherwise ext4 allocates them at write-back, takes the
// sparse file for a large one because of its size, and reserves 8 MiB for each of its parts while
// it is open. Thousands of small files would then be scattered over the disk, and their
// reservations would cover all free space.
func (r *Replica) put(off int64, data []byte, sums []uint32) error {
	if len(data) == 0 {
		return nil
	}
	if err := r.expandFor(off + int64(len(data))); err != nil {
		return err
	}
	if err := proverOf(r).keepProof(off, off+int64(len(data))); err != nil {
		return err
	}
	if r.length == 0 {
		if err := r.volume.AllocateEarly(r.file, off, int64(len(data))); err != nil {
			return r.volume.Failed("write to", r.subject(), err)
		}
	}
	s := getScratch()
	defer s.release()
	first := off / chunkfile.BlockSize
	if err := r.newEntries(s, off, data, sums); err != nil {
		return err
	}
	if err := r.putEntries(s, first); err != nil {
		return err
	}
	n, err := r.file.WriteAt(data, off)
	if err != nil {
		end := off + int64(n)
		if n == 0 && disk.IsFull(err) {
			end = 0 // the master compares lengths to find the replica that took the least
		}
		return r.recomputeEntries(s, first, end, r.volume.Failed("write to", r.subject(), err))
	}
	r.setUnsyncedBytes(r.unsyncedBytes + int64(len(data)))
	r.wrote(off, off+int64(len(data)))
	return r.lengthen(off + int64(len(data)))
}

// newEntries fills s.new with the entries of the blocks that data touches. Whole blocks take the
// sender's checksums; partial ones are merged with the existing bytes.
func (r *Replica) newEntries(s *scratch, off int64, data []byte, sums []uint32) error {
	s.new = s.new[:0]
	for i := 0; len(data) > 0; i++ {
		block, within := off/chunkfile.BlockSize, int(off%chunkfile.BlockSize)
		n := min(chunkfile.BlockSize-within, len(data))
		entry := chunkfile.EntryOf(sums[i])
		if n < chunkfile.BlockSize {
			var err error
			if entry, err = r.mergedEntry(s, block, within, data[:n], sums[i]); err != nil {
				return err
			}
		}
		s.new = append(s.new, entry)
		off, data = off+int64(n), data[n:]
	}
	return nil
}

// mergedEntry returns the entry that a block has after piece, whose checksum is sum, is written
// into it.
func (r *Replica) mergedEntry(s *scratch, block int64, within int, piece []byte, sum uint32) (uint32, error) {
	start := block * chunkfile.BlockSize
	old := int(max(0, min(chunkfile.BlockSize, r.length-start))) // bytes there that may not be zero
	if within == 0 && len(piece) >= old {
		return chunkfile.PaddedEntry(sum, len(piece)), nil
	}
	clear(s.block[:])
	if old > 0 {
		if err := r.readBlocks(s.block[:old], start); err != nil {
			return 0, err
		}
		if _, ok := r.table.Verify(block, s.block[:old]); !ok {
			return 0, r.mismatch(block)
		}
	}
	copy(s.block[within:], piece)
	return chunkfile.EntryOf(crc32.Checksum(s.block[:], chunkfile.Castagnoli)), nil
}

// putEntries writes s.new to the table, in memory and on disk, and saves the previous entries in
// s.old. If it fails, the table is unchanged.
func (r *Replica) putEntries(s *scratch, first int64) error {
	r.checkWrite()
	end := first + int64(len(s.new))
	r.table = r.table.Grown(end)
	s.old = append(s.old[:0], r.table[first:end]...)
	s.raw = chunkfile.EncodeEntries(s.raw, s.new)
	n, err := r.file.WriteAt(s.raw, r.layout().TableAt()+first*chunkfile.EntrySize)
	if err == nil {
		copy(r.table[first:], s.new)
		return nil
	}
	err = r.volume.Failed("write checksum table of", r.subject(), err)
	s.raw = chunkfile.EncodeEntries(s.raw, s.old)
	if _, undoErr := r.file.WriteAt(s.raw[:n], r.layout().TableAt()+first*chunkfile.EntrySize); undoErr != nil {
		r.stale = true
	}
	return err
}

// recomputeEntries handles a data write that failed after the table was written, and may have
// stored bytes up to end. It gives each block of the range the entry of the bytes that it now
// holds, and returns cause. That hides no corruption: the write was not acknowledged, and the bytes
// around it were verified before.
func (r *Replica) recomputeEntries(s *scratch, first, end int64, cause error) error {
	for i := range s.new {
		block := first + int64(i)
		err := r.readBlocks(s.block[:], block*chunkfile.BlockSize)
		for disk.IsExhausted(err) { // giving up would leave a healthy block with a wrong entry
			time.Sleep(datadir.ShortageRetry)
			err = r.readBlocks(s.block[:], block*chunkfile.BlockSize)
		}
		if err != nil {
			return err
		}
		r.table[block] = chunkfile.EntryOf(crc32.Checksum(s.block[:], chunkfile.Castagnoli))
	}
	s.raw = chunkfile.EncodeEntries(s.raw, r.table[first:first+int64(len(s.new))])
	if _, err := r.file.WriteAt(s.raw, r.layout().TableAt()+first*chunkfile.EntrySize); err != nil {
		r.stale = true
	}
	if err := r.lengthen(end); err != nil {
		r.stale = true
	}
	return cause
}

// lengthen raises the length to end, if it is less.
func (r *Replica) lengthen(end int64) error {
	if end <= r.length {
		return nil
	}
	r.length = end
	if err := r.writeFooter(r.flags); err != nil {
		r.stale = true
		return err
	}
	return nil
}

// zero writes the partial blocks at both ends and punches out the whole ones between. Needs mu for
// writing, an open file, and a dirty interval.
func (r *Replica) zero(off, n int64) error {
	if n == 0 {
		return nil
	}
	end := off + n
	if err := r.expandFor(end); err != nil {
		return err
	}
	from, to := chunkfile.BlocksOf(off)*chunkfile.BlockSize, end/chunkfile.BlockSize*chunkfile.BlockSize // the whole blocks
	if from >= to {
		return r.putZeros(off, end)
	}
	if err := r.putZeros(off, from); err != nil {
		return err
	}
	if err := r.punch(from, min(to, chunkfile.BlocksOf(r.length)*chunkfile.BlockSize)); err != nil {
		return err
	}
	if err := r.putZeros(to, end); err != nil {
		return err
	}
	return r.lengthen(end)
}

// putZeros writes zeros over partial blocks. Bytes after the length are zero already.
func (r *Replica) putZeros(off, end int64) error {
	for off < end && off < r.length {
		n := min(end-off, chunkfile.BlockSize-off%chunkfile.BlockSize)
		if err := r.put(off, chunkfile.ZeroBlock[:n], []uint32{crc32.Checksum(chunkfile.ZeroBlock[:n], chunkfile.Castagnoli)}); err != nil {
			return err
		}
		off += n
	}
	return r.lengthen(end)
}

// punch turns whole blocks into a hole, or into zeros where they are reserved.
func (r *Replica) punch(off, end int64) error {
	if off >= end {
		return nil
	}
	if err := proverOf(r).keepProof(off, end); err != nil {
		return err
	}
	s := getScratch()
	defer s.release()
	first := off / chunkfile.BlockSize
	s.new = append(s.new[:0], make([]uint32, (end-off)/chunkfile.BlockSize)...)
	if err := r.putEntries(s, first); err != nil {
		return err
	}
	if err := r.erase(off, end, false); err != nil {
		return r.recomputeEntries(s, first, 0, err)
	}
	return nil
}
