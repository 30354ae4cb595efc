package openfile

import (
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

const (
	pieceSize = pipeline.MaxPayload

	// sumFrom is the size from which a write is checksummed at once, while it is in the CPU cache.
	sumFrom = 64 << 10
)

// FillsPiece reports whether n bytes at off are a whole piece, or lack less than a block at its
// end. The kernel splits a write that way if the program's buffer is not page-aligned.
func FillsPiece(off int64, n int) bool {
	return off%pieceSize == 0 && pieceSize-proto.BlockSize < n && n <= pieceSize
}

// pieceEnd returns the end of the piece that contains off.
func pieceEnd(off int64) int64 { return off/pieceSize*pieceSize + pieceSize }

// extent is a contiguous range of dirty bytes, or of zeros to be written. Bytes never cross the end
// of a piece, so a sequential writer sends whole, aligned frames whatever the size of its writes.
type extent struct {
	off  int64            // in the chunk
	n    int64            // bytes
	buf  []byte           // the bytes are buf[:n]; nil: zeros
	mem  *pipeline.Buffer // that buf lies in
	sums []uint32         // CRC-32C of the leading blocks, as far as large writes came in order

	seq      uint64 // order among the inode's sealed extents
	sync     bool   // ask every replica for fdatasync
	optional bool   // it only frees space, so a failure loses no data
	sent     bool   // to any chain
	acked    bool   // by the whole chain

	older *extent // the one before it in its piece, while it waits; see rewrite.go
}

// newExtent returns an empty extent. The caller has reserved its memory.
func newExtent(off int64, size int) *extent {
	mem := pipeline.GetBuffer(size)
	return &extent{off: off, buf: mem.Bytes[:size], mem: mem}
}

// bufferSize returns the smallest buffer class for n <= pieceSize bytes.
func bufferSize(n int64) int {
	size := 4 << 10
	for int64(size) < n {
		size *= 4
	}
	return size
}

func (e *extent) end() int64                 { return e.off + e.n }
func (e *extent) full() bool                 { return e.end() == pieceEnd(e.off) }
func (e *extent) fits(end int64) bool        { return end-e.off <= int64(len(e.buf)) }
func (e *extent) overlaps(off, n int64) bool { return e.off < off+n && off < e.end() }
func (e *extent) covers(off, n int64) bool   { return e.off <= off && off+n <= e.end() }

// accepts reports whether a write starts in the extent or at its end, and stays within its piece.
func (e *extent) accepts(off int64, n int) bool {
	return e.buf != nil && e.off <= off && off <= e.end() && off+int64(n) <= pieceEnd(e.off)
}

// put copies a write in, which the extent accepts and which fits.
func (e *extent) put(p []byte, off int64) {
	copy(e.buf[off-e.off:], p)
	end := off + int64(len(p))
	e.n = max(e.n, end-e.off)
	untouched := int(off/proto.BlockSize - e.off/proto.BlockSize) // blocks before the write
	e.sums = e.sums[:min(len(e.sums), untouched)]
	from, to := max(e.off, off/proto.BlockSize*proto.BlockSize), end/proto.BlockSize*proto.BlockSize
	if len(p) >= sumFrom && len(e.sums) == untouched && from < to {
		e.sum(from, to)
	}
}

// sum appends the checksums of a range.
func (e *extent) sum(from, to int64) {
	e.sums = pipeline.AppendSums(e.sums, uint64(from), e.buf[from-e.off:to-e.off])
}

// read copies out a range that the extent covers.
func (e *extent) read(p []byte, off int64) {
	if e.buf == nil {
		clear(p)
	} else {
		copy(p, e.buf[off-e.off:e.n])
	}
}
