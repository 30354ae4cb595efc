package metacache

import (
	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/stride"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/byterange"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// rangeLease allows buffered writes to some bytes of a file while other clients write to others.
// Nothing is cached under it. Whatever else this client does with the file goes to the master, which
// recalls the lease first. The master's limits bound their number and their ranges.
type rangeLease struct {
	bytes    byterange.Set
	zeroTail bool // see pb.RangeLease
	pins     int32
	turn     *turn
	pages    bool    // a write has left pages in the kernel
	recall   *recall // in progress, or nil
}

func (l *rangeLease) lost() bool { return l.recall != nil && l.recall.lost }

// suffices reports whether asking the master would gain nothing for a write.
func (l *rangeLease) suffices(w stride.Write) bool {
	return w != stride.Write{} && l.bytes.Contains(w.Bytes) && (!w.Gap || l.zeroTail)
}

// awaited reports whether a writer that could not pin the lease must wait instead of asking for
// another: until its recall ends, or a keepalive makes it valid again. l may be nil.
func (l *rangeLease) awaited(w stride.Write) bool {
	return l != nil && (l.recall != nil || l.suffices(w))
}

func (c *Cache) rangeRequest(ino proto.InodeID, w stride.Write) *pb.AcquireRequest {
	return &pb.AcquireRequest{
		Inode: uint64(ino), Mode: exclusive,
		Write: &pb.WriteRange{
			Start: w.Bytes.Start, End: w.Bytes.End, Gap: w.Gap,
			NextStart: w.Next.Start, NextLength: w.Next.Length, NextStride: w.Next.Stride, NextCount: w.Next.Count,
		},
	}
}

// validRanges returns the valid range lease on a file, or nil.
func (c *Cache) validRanges(ino proto.InodeID) *rangeLease {
	if l := c.rangeLeases[ino]; l != nil && !l.lost() && boottime.Now().Before(c.session.validUntil) {
		return l
	}
	return nil
}

// WriteLease reports whether the client has any lease on all of a file, or a range lease. Either may
// be invalid or being recalled.
func (c *Cache) WriteLease(ino proto.InodeID) (whole, ranges bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.held[ino] != nil, c.rangeLeases[ino] != nil
}

func (c *Cache) tryPinRange(ino proto.InodeID, w stride.Write) fstypes.Pin {
	l := c.validRanges(ino)
	if l == nil || l.recall != nil || !l.suffices(w) {
		return fstypes.Pin{}
	}
	l.turn.wrote()
	return c.pinRanges(l)
}

func (c *Cache) pinRanges(l *rangeLease) fstypes.Pin {
	return fstypes.Pin{Release: c.unpinner(&l.pins), Held: true, Partial: true, ZeroTail: l.zeroTail}
}

// grantRanges takes and pins the range lease in the reply to an acquisition, if there is one.
func (c *Cache) grantRanges(g *pb.Grants) {
	ino, bytes := proto.InodeID(g.Ranges.GetInode()), byterange.Decode(g.Ranges.GetRanges())
	a, l := c.acquiring[ino], c.rangeLeases[ino]
	if a == nil || a.grants != g || c.held[ino] != nil || l != nil && l.recall != nil ||
		c.session.recalls.voids(ino, g.Recalls) || c.uncacheable.Has(ino) && !a.vouchesFor(g) {
		return
	}
	if !bytes.Contains(a.write.Bytes) {
		return
	}
	if l == nil {
		l = &rangeLease{turn: newTurn()}
		c.rangeLeases[ino] = l
	}
	l.bytes, l.zeroTail = l.bytes.Union(bytes), g.Ranges.GetZeroTail()
	if a.write.Next.Count > 1 && bytes.Contains(byterange.Widen(a.write.Bytes, c.session.chunkSize)) {
		l.turn = nil // a new chunk is leased whole, and its first commit ends the conflict
	}
	a.pin = c.pinRanges(l)
}

// recallRanges starts to return the range lease on a file, and reports whether there is one.
func (c *Cache) recallRanges(ino proto.InodeID, r *pb.Recall) bool {
	l := c.rangeLeases[ino]
	if l == nil || l.lost() {
		return false
	}
	if l.recall == nil {
		if c.postpone(l.turn, ino, r) {
			return true
		}
		l.recall = &recall{}
		c.schedule(func(files Files) { c.returnRanges(files, ino, l) })
	}
	l.recall.number = max(l.recall.number, r.Number)
	return true
}

// returnRanges writes back and answers the recall. Writes leave pages in the kernel, which mappings
// would show. Reads are not waited for, because they wait for this recall. c.mu is not held.
func (c *Cache) returnRanges(files Files, ino proto.InodeID, l *rangeLease) {
	if c.slots.Acquire(c.ctx, 1) != nil {
		return
	}
	defer c.slots.Release(1)
	c.mu.Lock()
	defer c.mu.Unlock()
	for l.pins > 0 {
		c.changed.Wait()
	}
	lost, pages := l.lost(), l.pages // after a loss, the session's recovery decides about the data
	c.unlocked(func() {
		if !lost {
			files.WriteBack(ino)
		}
		// An invalidation makes the kernel ignore the reply to a stat that caused this recall. The
		// mount makes up for that only if the file has pages.
		if files.Relocate(ino); pages {
			c.kernel.DiscardFile(ino)
		}
	})
	delete(c.rangeLeases, ino)
	if !l.lost() {
		c.release(l.recall.number, noLease, ino)
	}
	c.changed.Broadcast()
}

// RangeLeases returns the range leases that a Hello claims.
func (c *Cache) RangeLeases() (ranges []*pb.RangeLease) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for ino, l := range c.rangeLeases {
		if !l.lost() {
			ranges = append(ranges, &pb.RangeLease{Inode: uint64(ino), Ranges: byterange.Encode(l.bytes), ZeroTail: l.zeroTail})
		}
	}
	return ranges
}

// loseRangeLeases ends them with their session.
func (c *Cache) loseRangeLeases() {
	c.discardRangePages()
	for ino, l := range c.rangeLeases {
		if l.recall != nil {
			l.recall.lost = true // the recall removes it
		} else {
			delete(c.rangeLeases, ino)
		}
	}
}

// discardRangePages is discardKernel for range leases.
func (c *Cache) discardRangePages() {
	var inodes []proto.InodeID
	for ino, l := range c.rangeLeases {
		if l.pages {
			inodes = append(inodes, ino)
		}
	}
	c.kernel.Discard(inodes)
}
