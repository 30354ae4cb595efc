package client

import (
	"github.com/distrifs/distrifs/internal/incache"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

// Small writes are gathered into runs. A run lies within one piece of a chunk
// and ends, when it is full, at the end of that piece: so all but the first and
// the last frame of a stream are whole, aligned megabytes, whatever the sizes
// of the writes. What is here knows no locks and no files.

const (
	pieceSize = pipeline.MaxPayload
	PieceSize = pieceSize // for those who hand pieces over

	sumFrom = 64 << 10 // bytes of a write that are worth to be summed while they are in the processor's cache
)

// Piece is memory for a piece of a file: see File.HandOver. Who does not hand it over releases it.
type Piece = pipeline.Buffer

// NewPiece gives one with undefined content.
func NewPiece() *Piece { return pipeline.GetBuffer(pieceSize) }

// FillsPiece tells whether n bytes at off are a piece of a file, or lack less than a block at its end: so the
// kernel cuts a write whose bytes do not begin on a page of the program's memory.
func FillsPiece(off int64, n int) bool {
	return off%pieceSize == 0 && pieceSize-proto.BlockSize < n && n <= pieceSize
}

// run is a contiguous range of unwritten bytes, or of zeros to be written.
type run struct {
	off      int64            // in the chunk
	n        int64            // bytes
	buf      []byte           // the bytes are buf[:n]; nil: zeros
	mem      *pipeline.Buffer // that buf lies in: the run owns it until it is done
	sums     []uint32         // CRC-32C of the first blocks of buf, as far as large writes brought them in order
	seq      uint64           // in the order in which the runs of an inode were sealed
	sync     bool             // ask for fdatasync on every replica
	optional bool             // it only frees space: no data is lost if it fails

	acked bool // by the whole chain
}

func (r *run) end() int64 { return r.off + r.n }

// pieceEnd is where the piece that holds the offset ends.
func pieceEnd(off int64) int64 { return off/pieceSize*pieceSize + pieceSize }

// takes tells whether a write of n bytes at off belongs to the run: it touches
// or overlaps it and stays within its piece.
func (r *run) takes(off int64, n int) bool {
	return r.buf != nil && r.off <= off && off <= r.end() && off+int64(n) <= pieceEnd(r.off)
}

// fits tells whether the buffer is large enough for bytes up to end.
func (r *run) fits(end int64) bool { return end-r.off <= int64(len(r.buf)) }

func (r *run) full() bool { return r.end() == pieceEnd(r.off) }

// put takes the bytes in; takes and fits hold.
func (r *run) put(p []byte, off int64) {
	incache.Copy(r.buf[off-r.off:], p)
	end := off + int64(len(p))
	r.n = max(r.n, end-r.off)
	r.forgetSums(off)
	from, to := max(r.off, off/proto.BlockSize*proto.BlockSize), end/proto.BlockSize*proto.BlockSize
	if len(p) >= sumFrom && len(r.sums) == r.blocksTo(off) && from < to {
		r.sum(from, to)
	}
}

// sum appends the checksums of the bytes from from to to.
func (r *run) sum(from, to int64) {
	r.sums = pipeline.AppendSums(r.sums, uint64(from), r.buf[from-r.off:to-r.off])
}

// blocksTo counts the blocks before the one that off lies in.
func (r *run) blocksTo(off int64) int { return int(off/proto.BlockSize - r.off/proto.BlockSize) }

// forgetSums keeps the checksums of whole blocks before off alone.
func (r *run) forgetSums(off int64) { r.sums = r.sums[:min(len(r.sums), r.blocksTo(off))] }

func (r *run) overlaps(off, n int64) bool { return r.off < off+n && off < r.end() }

func (r *run) covers(off, n int64) bool { return r.off <= off && off+n <= r.end() }

// read copies bytes of the run that covers p at off.
func (r *run) read(p []byte, off int64) {
	if r.buf == nil {
		clear(p)
		return
	}
	incache.Copy(p, r.buf[off-r.off:r.n])
}

// Buffers of runs come in these sizes; a run that outgrows one moves to the next.
var bufferSizes = [...]int{4 << 10, 16 << 10, 64 << 10, 256 << 10, pieceSize}

// bufferSize is the smallest of the sizes for n <= pieceSize bytes.
func bufferSize(n int64) int {
	for _, size := range bufferSizes {
		if n <= int64(size) {
			return size
		}
	}
	panic("client: a run longer than a piece")
}
