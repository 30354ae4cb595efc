package metacache

import (
	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// chunkLease allows buffered writes to some chunks of a file while other clients write to others.
// Nothing is cached under it. Whatever else this client does with the file goes to the master, which
// recalls the lease first. The master's limits bound their number.
type chunkLease struct {
	span
	pins   int32
	turn   *turn
	pages  bool    // a write has left pages in the kernel
	recall *recall // in progress, or nil
}

// span is the chunk indexes at first <= index < end.
type span struct{ first, end uint64 }

func (s span) wire(ino proto.InodeID) *pb.ChunkLease {
	return &pb.ChunkLease{Inode: uint64(ino), First: s.first, End: s.end}
}

func (s span) covers(other span) bool {
	return other != span{} && s.first <= other.first && other.end <= s.end
}

func (l *chunkLease) lost() bool { return l.recall != nil && l.recall.lost }

// awaited reports whether a writer that could not pin the lease must wait instead of asking for
// another: until its recall ends, or a keepalive makes it valid again. l may be nil.
func (l *chunkLease) awaited(chunks span) bool {
	return l != nil && (l.recall != nil || l.covers(chunks))
}

// validChunks returns the valid chunk lease on a file, or nil.
func (c *Cache) validChunks(ino proto.InodeID) *chunkLease {
	if l := c.chunkLeases[ino]; l != nil && !l.lost() && boottime.Now().Before(c.session.validUntil) {
		return l
	}
	return nil
}

// unprivilegedFile reports whether a chunk lease proves that a file has neither set-ID bits nor
// capabilities.
func (c *Cache) unprivilegedFile(ino proto.InodeID) bool { return c.validChunks(ino) != nil }

// WriteLease reports whether the client has any lease on all of a file, or a chunk lease. Either may
// be invalid or being recalled.
func (c *Cache) WriteLease(ino proto.InodeID) (whole, chunks bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.held[ino] != nil, c.chunkLeases[ino] != nil
}

func (c *Cache) tryPinChunks(ino proto.InodeID, chunks span) fstypes.Pin {
	l := c.validChunks(ino)
	if l == nil || l.recall != nil || !l.covers(chunks) {
		return fstypes.Pin{}
	}
	l.turn.wrote()
	return fstypes.Pin{Release: c.unpinner(&l.pins), Held: true, Partial: true}
}

// grantChunks takes and pins the chunk lease in the reply to an acquisition, if there is one.
func (c *Cache) grantChunks(g *pb.Grants) {
	ino := proto.InodeID(g.Chunks.GetInode())
	a, l := c.acquiring[ino], c.chunkLeases[ino]
	if a == nil || a.grants != g || c.held[ino] != nil || l != nil && l.recall != nil ||
		c.session.recalls.voids(ino, g.Recalls) || c.uncacheable.Has(ino) && !a.vouchesFor(g) {
		return
	}
	if l == nil {
		l = &chunkLease{turn: newTurn()}
		c.chunkLeases[ino] = l
	}
	l.span = span{g.Chunks.First, g.Chunks.End}
	a.unpin, a.partial = c.unpinner(&l.pins), true
}

// recallChunks starts to return the chunk lease on a file, and reports whether there is one.
func (c *Cache) recallChunks(ino proto.InodeID, r *pb.Recall) bool {
	l := c.chunkLeases[ino]
	if l == nil || l.lost() {
		return false
	}
	if l.recall == nil {
		if c.postpone(l.turn, ino, r) {
			return true
		}
		l.recall = &recall{}
		c.schedule(func(files Files) { c.returnChunks(files, ino, l) })
	}
	l.recall.number = max(l.recall.number, r.Number)
	return true
}

// returnChunks writes back and answers the recall. Writes leave pages in the kernel, which mappings
// would show. Reads are not waited for, because they wait for this recall. c.mu is not held.
func (c *Cache) returnChunks(files Files, ino proto.InodeID, l *chunkLease) {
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
	delete(c.chunkLeases, ino)
	if !l.lost() {
		c.release(l.recall.number, noLease, ino)
	}
	c.changed.Broadcast()
}

// ChunkLeases returns the chunk leases that a Hello claims.
func (c *Cache) ChunkLeases() (claims []*pb.ChunkLease) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for ino, l := range c.chunkLeases {
		if !l.lost() {
			claims = append(claims, l.wire(ino))
		}
	}
	return claims
}

// loseChunkLeases ends them with their session.
func (c *Cache) loseChunkLeases() {
	c.discardChunkPages()
	for ino, l := range c.chunkLeases {
		if l.recall != nil {
			l.recall.lost = true // the recall removes it
		} else {
			delete(c.chunkLeases, ino)
		}
	}
}

// discardChunkPages is discardKernel for chunk leases.
func (c *Cache) discardChunkPages() {
	var inodes []proto.InodeID
	for ino, l := range c.chunkLeases {
		if l.pages {
			inodes = append(inodes, ino)
		}
	}
	c.kernel.Discard(inodes)
}
