package coherence

import (
	"context"

	"github.com/distrifs/distrifs/internal/byterange"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/leases"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Concurrent writers get range leases. A request recalls only the leases on the bytes of one write,
// and also gets the free ones among those that its client expects to write next. Two rules keep what
// a single writer relies on:
//
//   - A chunk that is absent, uncommitted or reflinked is leased whole. So only one client creates
//     its replicas, and may report them as unwritten or have the chunk dropped. In any other chunk
//     the head orders the writes, and each client resends only bytes that it still holds.
//   - A holder cannot zero the gap before a write beyond the end, because others may have data there.
//     So such a write needs the tail to have been zero when the first of the leases was granted.
//     Whatever is there now was written since, and nobody has seen the file without it.

// maxChunksAround is how far from its write, in each direction, a request gets more bytes.
const maxChunksAround = 64

// Write is the write for which an exclusive lease is requested. The zero value needs the whole file.
type Write struct {
	bytes byterange.Range
	next  byterange.Stripes
	gap   bool // it extends the file from beyond the end that its client knows
}

// WriteOf returns the write that a request names, for a file of this size.
func WriteOf(req *pb.AcquireRequest, size uint64) Write {
	w := req.Write
	if w.GetStart() >= w.GetEnd() || w.End > state.MaxFileSize {
		return Write{}
	}
	return Write{
		bytes: byterange.Range{Start: w.Start, End: w.End}, gap: w.Gap && w.Start >= size,
		next: byterange.Stripes{Start: w.NextStart, Length: w.NextLength, Stride: w.NextStride, Count: w.NextCount},
	}
}

// tailCheck is what a claim has learned of the bytes beyond the end of its file.
type tailCheck struct {
	wanted    bool // it stays so if the recalled writers fill the gap, because the next write leaves another
	due, done bool
	change    uint64 // of the file before the check
	zero      bool
}

// addWrite fills the empty claim.
func (c *Claim) addWrite(t *leases.Table, ino proto.InodeID) {
	t.AddRange(&c.queued, ino, c.Write.bytes, c.Write.gap)
	c.tail = tailCheck{wanted: c.Write.gap}
}

// grantWrite turns the granted claim into a lease, unless the tail must be checked first.
func (c *Claim) grantWrite(t *leases.Table, ino proto.InodeID) {
	id := c.call.SessionID()
	checked := c.tail.wanted && t.Free(0, ino, leases.None)
	switch attr, _ := c.st.Attr(ino); {
	case checked && !c.tail.done:
		c.tail.due, c.tail.change = true, attr.Change
	case checked && (!c.tail.zero || c.tail.change != attr.Change): // the client zeroes the gap
		t.Acquire(&c.queued)
		c.grant(t)
	default:
		needed, extra := c.Write.ranges(c.st, ino)
		if granted := t.AcquireRanges(&c.queued, needed, extra, checked); granted != nil {
			lease := &pb.RangeLease{Inode: uint64(ino), Ranges: byterange.Encode(granted), ZeroTail: t.ZeroTail(ino)}
			c.Grants = &pb.Grants{Recalls: t.Sent(id), Ranges: lease}
		}
	}
}

// checkTail runs while the claim keeps all writers out.
func (c *Claim) checkTail(ctx context.Context) {
	c.tail.due, c.tail.done, c.tail.zero = false, true, c.leases.cfg.Lengths.TailIsZero(ctx, c.inodes[0])
}

// ranges returns the bytes that a lease for the write must cover, and those that it may.
func (w *Write) ranges(st *state.State, ino proto.InodeID) (needed byterange.Range, extra byterange.Set) {
	size := st.Config().ChunkSize
	// divisible returns the chunks that several clients may write to, among those that a range touches.
	divisible := func(r byterange.Range) (set byterange.Set) {
		r = byterange.Widen(r, size)
		st.FileChunks(ino, r.Start/size, int((r.End-r.Start)/size), func(c state.Chunk) bool {
			if c.Committed && !c.Shared() {
				set = set.Add(byterange.Chunks(c.Index, c.Index+1, size))
			}
			return true
		})
		return set
	}
	needed = w.bytes
	for _, edge := range []uint64{w.bytes.Start, w.bytes.End - 1} {
		if r := (byterange.Range{Start: edge, End: edge + 1}); divisible(r) == nil {
			needed = byterange.Hull(needed, byterange.Widen(r, size))
		}
	}
	index := w.bytes.Start / size
	extra = w.next.Within(byterange.Chunks(index-min(index, maxChunksAround), index+maxChunksAround, size))
	if len(extra) > 0 {
		extra = extra.Minus(extra.Minus(divisible(byterange.Hull(extra[0], extra[len(extra)-1]))))
	}
	return needed, extra
}

// restoreRanges enters the range leases that a resuming session states. A client of 0.5.0 may also
// hold leases on whole chunks, from before its cluster was raised to the oldest supported level.
func restoreRanges(t *leases.Table, id proto.SessionID, hello *pb.Hello, chunkSize uint64) {
	chunks, ranges := hello.GetChunkLeases(), hello.GetRangeLeases()
	for _, l := range chunks[:min(len(chunks), maxSessionLeases)] {
		r := byterange.Chunks(l.GetFirst(), l.GetEnd(), chunkSize)
		t.RestoreRanges(id, proto.InodeID(l.GetInode()), byterange.Set(nil).Add(r), false)
	}
	for _, l := range ranges[:min(len(ranges), maxSessionLeases)] {
		t.RestoreRanges(id, proto.InodeID(l.GetInode()), byterange.Decode(l.GetRanges()), l.GetZeroTail())
	}
}
