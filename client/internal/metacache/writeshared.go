package metacache

import "github.com/distrifs/distrifs/proto"

// noteChanges remembers the open files whose leases are recalled for another client's change. It
// locks c.mu itself.
func (c *Cache) noteChanges(inodes []uint64) {
	for _, id := range inodes {
		ino := proto.InodeID(id)
		if !c.cfg.Master.IsOpen(ino) {
			continue
		}
		c.mu.Lock()
		if l := c.held[ino]; l != nil && l.attr.IsRegular() {
			c.hints.changedOpen.Add(ino)
		}
		c.mu.Unlock()
	}
}

// ChangedWhileOpen reports whether another client has recently changed a file that was open here.
func (c *Cache) ChangedWhileOpen(ino proto.InodeID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.hints.changedOpen.Has(ino)
}
