package client

import (
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/proto"
)

// openHere is OpenInode of a held inode; nil if the master has to be asked.
func (c *Client) openHere(cred Cred, i *inode, flags uint32) *File {
	if flags&unix.O_ACCMODE != unix.O_RDONLY || flags&unix.O_TRUNC != 0 {
		return nil
	}
	attr, ok := c.openDelegated(i.id, func(attr *Attr) bool { return attr.IsRegular() && mayRead(cred, attr, flags) && c.knowsWay(attr) })
	if !ok {
		return nil
	}
	same := c.sawFile(&attr, c.locations.asking())
	c.readFilesAhead(i.id)
	return i.attach(cred, flags, attr, same)
}

// knowsWay tells whether reading may well begin without a question to the master: the answer to
// an open has the locations of many chunks, which reads ahead would ask for one by one.
func (c *Client) knowsWay(attr *Attr) bool {
	if attr.Size <= uint64(c.chunkSize) {
		return true
	}
	_, known := c.locations.get(attr.Inode, 1)
	return known
}

// openDelegated notes an open of an inode, if it may be opened without asking.
func (c *Client) openDelegated(ino proto.InodeID, may func(*Attr) bool) (attr Attr, ok bool) {
	ok = c.sessions.OpenDelegated(ino, func() (leased bool) {
		attr, leased = c.leases.openable(ino)
		return leased && may(&attr)
	})
	return attr, ok
}

// openable gives the attributes of what may be opened for reading without asking.
func (l *leases) openable(ino proto.InodeID) (Attr, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.usable(ino)
	if h == nil || l.suspended || !h.hasAttr || h.recall != nil || h.busy > 0 || l.distrusted.has(ino) {
		return Attr{}, false
	}
	return h.attr, h.attr.Nlink > 0
}

// fmodeExec is FMODE_EXEC of Linux, which FUSE passes on for execve(2).
const fmodeExec = 0x20

// mayRead tells whether the caller may surely open a file for reading, or execution: where
// there are extended attributes, one may be an ACL.
func mayRead(c Cred, attr *Attr, flags uint32) bool {
	mask := uint32(4)
	if flags&fmodeExec != 0 {
		mask = 1
	}
	switch {
	case c.UID == 0:
		return mask == 4 || attr.Mode&0o111 != 0
	case c.UID != attr.UID && !attr.Plain:
		return false
	}
	return permBits(c, attr)&mask == mask
}
