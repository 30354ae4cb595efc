package openfile

import (
	"cmp"
	"context"
	"math"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/replica"
	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Zero makes n bytes at off a hole, and extends the file over them unless keepSize is set. Partial
// chunks at both ends are zeroed first; the master then removes the whole ones in one step. With
// counted, the range is reserved instead, and counts in st_blocks afterwards.
func (h *Handle) Zero(ctx context.Context, off, n int64, keepSize, counted bool) error {
	i := h.ino
	return h.changeSpace(ctx, "zero range of", off, n, func(ctx context.Context) error {
		i.resetGrowth()                           // the last chunk may go
		if _, err := i.getAttr(ctx); err != nil { // another client may have written
			return err
		}
		if err := i.checkFlags("zero range of", posix.Alter); err != nil {
			return err
		}
		size, _ := i.stat()
		if counted {
			return h.zeroReserved(ctx, off, n, size, keepSize)
		}
		if err := i.zeroEnds(ctx, off, min(off+n, size)); err != nil {
			return err
		}
		return h.fallocate(ctx, &pb.FallocateRequest{Offset: uint64(off), Length: uint64(n), Hole: true}, keepSize, size)
	})
}

// changeSpace checks a range and runs change under the lease and the writing token, after all
// earlier writes are committed.
func (h *Handle) changeSpace(ctx context.Context, op string, off, n int64, change func(context.Context) error) error {
	i := h.ino
	switch err := h.CheckWritable(op); {
	case err != nil:
		return err
	case off < 0 || n <= 0:
		return i.name().E(proto.Invalid, op, "negative or empty range")
	case n > math.MaxInt64-off:
		return i.name().E(proto.FileTooBig, op, tooBig)
	}
	err := i.modify(ctx, h, false, func(ctx context.Context) error {
		release, _, err := i.pin(ctx, false)
		if err != nil {
			return err
		}
		defer release()
		if err := i.lockWriting(ctx, op); err != nil {
			return err
		}
		defer i.writing.release()
		if err := i.flushExisting(ctx); err != nil {
			return err
		}
		i.mu.Lock()
		i.growth = growth{tail: i.growth.tail} // replicas may become longer than the file, but only by zeros
		i.mu.Unlock()
		return change(ctx)
	})
	if err != nil {
		return err
	}
	return i.pushSize(ctx)
}

func (i *Inode) resetGrowth() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.growth = growth{}
}

// fallocate extends the file over the request's range unless keepSize is set, and sends it.
// oldSize matters for a hole, whose chunks are forgotten before a commit can name them.
func (h *Handle) fallocate(ctx context.Context, req *pb.FallocateRequest, keepSize bool, oldSize int64) error {
	i := h.ino
	if req.Inode = uint64(i.id); !keepSize {
		req.Size = req.Offset + req.Length
		if err := i.extendTo(ctx, int64(req.Size)); err != nil {
			return err
		}
	}
	if err := i.committing.acquire(ctx, "fallocate"); err != nil {
		return err
	}
	defer i.committing.release()
	attr, err := i.Master.Fallocate(ctx, h.writer(), req)
	if err != nil {
		return err
	}
	if i.resized(attr); !req.Hole {
		return nil
	}
	return i.punched(ctx, int64(req.Offset), int64(req.Offset+req.Length), oldSize)
}

// resized takes in the result of a mutation that changed size or times unknown to the kernel.
func (i *Inode) resized(attr fstypes.Attr) {
	i.table.MergeOwn(attr, writeback.Mark{})
	i.Cache.InvalidateKernelAttrs(i.id)
	i.mu.Lock()
	defer i.mu.Unlock()
	i.noteWatch()
}

// zeroEnds zeroes the partial chunks at both ends of a range within the file, and waits for that.
func (i *Inode) zeroEnds(ctx context.Context, off, end int64) error {
	if off >= end {
		return nil
	}
	failures, size := i.failureCount(), i.chunkSize
	first, last := off/size, (end-1)/size
	for index := first; index <= last; index += max(last-first, 1) {
		from, to := max(off-index*size, 0), min(end-index*size, size)
		if to-from == size {
			continue
		}
		loc, err := i.locate(ctx, uint64(index))
		if err == nil && loc.Chunk != 0 {
			err = i.submitZeros(ctx, uint64(index), &extent{off: from, n: to - from})
		}
		if err != nil {
			return err
		}
	}
	return cmp.Or(i.drain(ctx, false), i.failureSince(failures))
}

// punched updates the local state after a hole was made in a file of this size.
func (i *Inode) punched(ctx context.Context, off, end, size int64) error {
	i.Chunks.Invalidate(i.id, uint64(off/i.chunkSize), uint64((end-1)/i.chunkSize)+1)
	i.mu.Lock()
	defer i.mu.Unlock()
	i.content++
	var inDoubt []*stream // only the master knows whether the file's last chunk is gone
	for _, st := range i.streams {
		switch base := st.base(); {
		case base >= size: // reserved, and gone if the hole took its last block
			inDoubt = append(inDoubt, st)
		case base < off || base >= end:
		case end-base >= i.chunkSize:
			st.invalidate()
		case end >= size:
			inDoubt = append(inDoubt, st)
		}
	}
	for _, st := range inDoubt {
		var loc chunkmap.Location
		var err error
		if i.unlocked(func() { loc, err = i.Chunks.Locate(ctx, i.id, st.index) }); err != nil || loc.Chunk != st.loc.Chunk {
			st.invalidate()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Seek returns the first offset from off on that holds data, or that lies in a hole, as lseek(2)
// does with SEEK_DATA and SEEK_HOLE. The end of the file counts as a hole.
func (h *Handle) Seek(ctx context.Context, off int64, data bool) (int64, error) {
	i := h.ino
	if err := h.CheckOpen("seek"); err != nil {
		return 0, err
	}
	if err := i.flush(ctx, commit.Flush); err != nil { // so that the replicas have all data
		return 0, err
	}
	size, err := i.freshSize(ctx)
	if err != nil {
		return 0, err
	}
	if off < 0 || off >= size {
		return 0, proto.NoData
	}
	at, err := (&seeker{Inode: i, fileSize: size}).find(ctx, off, data)
	if err == nil && at >= size && data {
		err = proto.NoData
	}
	return min(at, size), err
}

type seeker struct {
	*Inode
	fileSize int64
	listed   []chunkmap.Indexed // the rest of the master's last reply
}

// find returns at least the size if there is no match.
func (s *seeker) find(ctx context.Context, off int64, data bool) (int64, error) {
	for off < s.fileSize {
		chunk, err := s.chunkFrom(ctx, uint64(off/s.chunkSize))
		base := int64(chunk.Index) * s.chunkSize
		switch {
		case err != nil:
			return 0, err
		case !data && (!chunk.Committed || base > off):
			return off, nil
		case !chunk.Committed:
			return s.fileSize, nil
		}
		off = max(off, base)
		length := min(s.chunkSize, s.fileSize-base)
		start, end, err := s.Replicas.Extent(ctx, replica.Chunk{Inode: s.id, Index: chunk.Index, Location: chunk.Location}, off-base, length)
		switch {
		case err != nil:
			return 0, err
		case data && start < length:
			return base + start, nil
		case !data && base+start > off:
			return off, nil
		case !data && end < length:
			return base + end, nil
		}
		off = base + length
	}
	return off, nil
}

// chunkFrom returns the first committed chunk at or after index, or a hole if there is none.
func (s *seeker) chunkFrom(ctx context.Context, index uint64) (_ chunkmap.Indexed, err error) {
	if loc, ok := s.Chunks.Get(s.id, index); ok && loc.Committed {
		return chunkmap.Indexed{Index: index, Location: loc}, nil
	}
	for from := index; ; {
		for ; len(s.listed) > 0; s.listed = s.listed[1:] {
			chunk := s.listed[0]
			if chunk.Committed && chunk.Index >= index {
				return chunk, nil
			}
			from = max(from, chunk.Index+1)
		}
		if s.listed, err = s.Chunks.Next(ctx, s.id, from); len(s.listed) == 0 {
			return chunkmap.Indexed{}, err
		}
	}
}
