package metacache

import (
	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// An open for writing may be kept after its close (session/kept.go), while the exclusive lease that
// came with it lasts. No other client has the file open then, so the master would decide the same again.

// KeptOpens decides which opens are kept.
type KeptOpens struct{ cache *Cache }

// Keep reports whether to keep the open for writing that has brought these grants. That does not
// pay for a file that moves between clients, because each recall would wait for the release.
func (k *KeptOpens) Keep(ino proto.InodeID, g *pb.Grants, wasExclusive bool) bool {
	c := k.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.mutable(ino)
	if l == nil || !l.grantedBy(g) || !l.private || l.attr.Nlink == 0 || !l.attr.IsRegular() ||
		l.emptied && l.attr.Size == 0 || !wasExclusive && c.session.recalls.has(ino) {
		return false
	}
	l.keptOpen = true
	return true
}

// Emptied follows an open with O_TRUNC. Unless the file is written, only the release of all its opens
// makes that final, so none is kept.
func (k *KeptOpens) Emptied(ino proto.InodeID) {
	c := k.cache
	c.cfg.Master.EndKept(ino)
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.held[ino]; l != nil {
		l.emptied = true
	}
}

// Reopenable is Openable for writing with a kept open.
func (k *KeptOpens) Reopenable(ino proto.InodeID) (fstypes.Attr, bool) {
	c := k.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.mutable(ino)
	if l == nil || !l.keptOpen || !l.private || l.attr.Nlink == 0 || c.session.resuming || !c.Enabled() {
		return fstypes.Attr{}, false
	}
	l.opens++
	return l.attr, true
}

// release precedes the answer to a recall, so that the next holder finds the file closed.
func (k *KeptOpens) release(l *lease) {
	c := k.cache
	if !l.keptOpen {
		return
	}
	awaited := !l.recall.eviction && !l.recall.lost
	l.keptOpen = false
	c.unlocked(func() {
		if c.cfg.Master.EndKept(l.ino) && awaited {
			c.cfg.AwaitReleases(c.ctx)
		}
	})
}
