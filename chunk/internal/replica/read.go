package replica

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/proto"
)

// Read fills dst with verified bytes from off, and sums with the CRC-32C of each part of them that
// lies within one block. n < len(dst) means that the replica ends there.
func (r *Replica) Read(v proto.Version, off uint64, dst []byte, sums []uint32) (n int, err error) {
	r, exclusive, err := r.lockIf((*Replica).servesOrTestifies, "read", v)
	if err != nil {
		return 0, err
	}
	defer r.unlock(exclusive)
	r.checkServed(v)
	r.used.Store(true)
	if off >= uint64(r.length) {
		return 0, nil
	}
	dst = dst[:min(int64(len(dst)), r.length-int64(off))]
	if v&AsSalvage == 0 && touchesTorn(r.mismatches, int64(off), int64(len(dst))) {
		return 0, r.fail(proto.DataCorrupt, "read", "the range has a torn block", nil)
	}
	defer r.volume.BeginRequest().End(len(dst), 0)
	return len(dst), r.get(int64(off), dst, sums)
}

// Extent finds the first extent of data within n bytes from the block boundary off.
func (r *Replica) Extent(v proto.Version, off, n uint64) (start, end uint64, err error) {
	r, exclusive, err := r.lockForRead("extent", v)
	if err != nil {
		return 0, 0, err
	}
	defer r.unlock(exclusive)
	r.used.Store(true)
	limit := min(off+n, uint64(chunkfile.BlocksOf(r.length)*chunkfile.BlockSize))
	if start, err = r.next(true, off, limit); err != nil || start >= limit {
		return off + n, off + n, err
	}
	end, err = r.next(false, start, limit)
	return start, min(end, off+n), err
}

// Sums appends the CRC-32C of each zero-padded block within n bytes from the block boundary off.
func (r *Replica) Sums(v proto.Version, off, n uint64, dst []uint32) (length uint64, sums []uint32, err error) {
	r, exclusive, err := r.lockIf((*Replica).servesOrTestifies, "sums", v)
	if err != nil {
		return 0, nil, err
	}
	defer r.unlock(exclusive)
	r.used.Store(true)
	end := chunkfile.BlocksOf(min(r.length, int64(off+n)))
	for block := int64(off / chunkfile.BlockSize); block < end; block++ {
		dst = append(dst, chunkfile.EntryOf(r.table.Entry(block)))
	}
	return uint64(r.length), dst, nil
}

// next returns the offset of the first block from off on that holds data (or, if data is false,
// only zeros), or limit if there is none before it. Only blocks with the checksum of zeros have to
// be read; the table decides the others.
func (r *Replica) next(data bool, off, limit uint64) (uint64, error) {
	buffer := spanPool.Get().(*[spanSize]byte)
	defer spanPool.Put(buffer)
	block, end := int64(off)/chunkfile.BlockSize, chunkfile.BlocksOf(int64(limit))
	for block < end {
		suspects := int64(0)
		for suspects < spanSize/chunkfile.BlockSize && block+suspects < end && r.table.Entry(block+suspects) == 0 {
			suspects++
		}
		if suspects == 0 {
			if data {
				return uint64(block) * chunkfile.BlockSize, nil
			}
			block++
			continue
		}
		span := buffer[:suspects*chunkfile.BlockSize]
		if err := r.readBlocks(span, block*chunkfile.BlockSize); err != nil {
			return 0, err
		}
		for ; len(span) > 0; block, span = block+1, span[chunkfile.BlockSize:] {
			if zero := bytes.Equal(span[:chunkfile.BlockSize], chunkfile.ZeroBlock[:]); zero != data {
				return uint64(block) * chunkfile.BlockSize, nil
			}
		}
	}
	return limit, nil
}

// lockForRead opens, locks and returns the replica, or its successor if it has moved. The lock is
// shared, or exclusive if the file had to be opened.
func (r *Replica) lockForRead(op string, v proto.Version) (_ *Replica, exclusive bool, err error) {
	return r.lockIf((*Replica).serves, op, v)
}

// lockIf is lockForRead with the given check of the request.
func (r *Replica) lockIf(admit func(*Replica, string, proto.Version) error, op string, v proto.Version) (_ *Replica, exclusive bool, err error) {
	r = r.rlock()
	err = admit(r, op, v)
	if err == nil && r.file != nil {
		return r, false, nil
	}
	r.mu.RUnlock()
	if err != nil {
		return r, false, err
	}
	r = r.lock()
	if err = admit(r, op, v); err == nil {
		err = r.open()
	}
	if err != nil {
		r.wunlock()
	}
	return r, true, err
}

func (r *Replica) unlock(exclusive bool) {
	if exclusive {
		r.wunlock()
	} else {
		r.mu.RUnlock()
	}
}

// get reads a range below the length. Whole blocks, and a last one that the length cuts short, go
// straight to dst; partial blocks go through a pooled buffer.
func (r *Replica) get(off int64, dst []byte, sums []uint32) error {
	end := off + int64(len(dst))
	from, to := chunkfile.BlocksOf(off)*chunkfile.BlockSize, end
	if end < r.length {
		to = end / chunkfile.BlockSize * chunkfile.BlockSize
	}
	if from == off && to == end {
		return r.getBlocks(off, dst, sums)
	}
	if start := off / chunkfile.BlockSize * chunkfile.BlockSize; chunkfile.BlocksOf(end)*chunkfile.BlockSize-start <= spanSize {
		return r.getSpan(off, dst, sums)
	}
	if head := from - off; head > 0 {
		if err := r.getSpan(off, dst[:head], sums); err != nil {
			return err
		}
		dst, sums = dst[head:], sums[1:]
	}
	if err := r.getBlocks(from, dst[:to-from], sums); err != nil || to == end {
		return err
	}
	return r.getSpan(to, dst[to-from:], sums[(to-from)/chunkfile.BlockSize:])
}

// getBlocks reads and verifies whole blocks. The length may cut the last one short.
func (r *Replica) getBlocks(off int64, dst []byte, sums []uint32) error {
	if err := r.readBlocks(dst, off); err != nil {
		return err
	}
	for i := 0; len(dst) > 0; i++ {
		n := min(chunkfile.BlockSize, len(dst))
		block := off/chunkfile.BlockSize + int64(i)
		sum, ok := r.table.Verify(block, dst[:n])
		if !ok {
			return r.mismatch(block)
		}
		sums[i], dst = sum, dst[n:]
	}
	return nil
}

// getSpan reads a range of at most spanSize, counted in whole blocks, with one
// system call.
func (r *Replica) getSpan(off int64, dst []byte, sums []uint32) error {
	buffer := spanPool.Get().(*[spanSize]byte)
	defer spanPool.Put(buffer)
	end := off + int64(len(dst))
	start := off / chunkfile.BlockSize * chunkfile.BlockSize
	span := buffer[:min(chunkfile.BlocksOf(end)*chunkfile.BlockSize, r.length)-start]
	if err := r.readBlocks(span, start); err != nil {
		return err
	}
	for i := 0; len(span) > 0; i++ {
		content := span[:min(chunkfile.BlockSize, len(span))]
		sum, ok := r.table.Verify(start/chunkfile.BlockSize, content)
		if !ok {
			return r.mismatch(start / chunkfile.BlockSize)
		}
		piece := content[max(off-start, 0):min(end-start, int64(len(content)))]
		if len(piece) < len(content) {
			sum = crc32.Checksum(piece, chunkfile.Castagnoli)
		}
		dst = dst[copy(dst, piece):]
		sums[i], start, span = sum, start+chunkfile.BlockSize, span[len(content):]
	}
	return nil
}

// readBlocks reads from the file, unverified.
func (r *Replica) readBlocks(dst []byte, off int64) error {
	began := time.Now()
	n, err := r.file.ReadAt(dst, off)
	switch {
	case n == len(dst):
		took := time.Since(began)
		r.volume.ReadTook(took, n)
		r.waits.Took(took, n, r.file, r.length)
		return nil
	case errors.Is(err, io.EOF):
		return r.lose(chunkfile.Damaged("file ends at %d", off+int64(n)))
	default:
		err = r.volume.Failed("read", r.subject(), err)
		if !datadir.IsShortage(err) {
			r.damagedBlock((off+int64(n))/chunkfile.BlockSize, err)
		}
		return err
	}
}

// mismatch reports a block that does not match its checksum, and returns the error for the request.
func (r *Replica) mismatch(block int64) error {
	err := r.fail(proto.DataCorrupt, "read", fmt.Sprintf("block %d does not match its checksum", block), nil)
	r.damagedBlock(block, err)
	return err
}
