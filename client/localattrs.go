package client

import (
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Changes of attributes, and commits, that this client answers itself (localnames.go).

const setIDs = unix.S_ISUID | unix.S_ISGID

// setAttrHere changes attributes other than the size, if that can be answered here.
func (c *Client) setAttrHere(cred Cred, ino proto.InodeID, set SetAttr) (attr Attr, at writeback.Mark, done bool) {
	l := c.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	if !c.mayAnswer() || set.Size != nil || set.DropSetIDs || set.DropCapability {
		return Attr{}, writeback.Mark{}, false
	}
	h := l.ownedWhole(ino)
	if h == nil || !maySet(cred, &h.attr, &set) {
		return Attr{}, writeback.Mark{}, false
	}
	now := l.moment(h)
	change := newChange(pb.ChangeBehind_SET_ATTR, cred, now)
	change.Inode = uint64(ino)
	l.localChange(h, now)
	if set.Mode != nil {
		change.Set, change.Mode = change.Set|proto.BehindMode, *set.Mode
		h.attr.Mode = h.attr.Mode&unix.S_IFMT | *set.Mode&0o7777
	}
	if set.UID != nil {
		change.Set, change.Uid = change.Set|proto.BehindUID, *set.UID
		h.attr.UID = *set.UID
	}
	if set.GID != nil {
		change.Set, change.Gid = change.Set|proto.BehindGID, *set.GID
		h.attr.GID = *set.GID
	}
	if set.Atime != nil {
		change.Set, change.Atime = change.Set|proto.BehindAtime, wire.TimeSet(set.Atime)
		h.attr.Atime = timeAt(set.Atime, now)
	}
	if set.Mtime != nil {
		change.Set, change.Mtime = change.Set|proto.BehindMtime, wire.TimeSet(set.Mtime)
		h.attr.Mtime = timeAt(set.Mtime, now)
	}
	return h.attr, c.queue.Append(change), true
}

// at is the time that is set by a change that happens now.
func timeAt(t *TimeSet, now time.Time) time.Time {
	if t.Now {
		return now
	}
	return time.Unix(t.Time.Unix(), int64(t.Time.Nanosecond()))
}

// isKept tells whether the time is one of those that are never in question.
func timeIsKept(t *TimeSet) bool {
	return t == nil || t.Now || keptTime(t.Time)
}

// keptTime tells whether a time is of the years that files are of.
func keptTime(t time.Time) bool {
	const first, last = -1 << 31, 1<<34 - 1<<31
	return t.Unix() >= first && t.Unix() < last
}

// maySet tells whether the caller may surely set attributes, and what comes of it is clear.
func maySet(c Cred, attr *Attr, set *SetAttr) bool {
	switch {
	case set.Mode == nil && set.UID == nil && set.GID == nil && set.Atime == nil && set.Mtime == nil:
		return false
	case c.UID != 0 && c.UID != attr.UID:
		return false
	case set.Mode != nil && (attr.IsSymlink() || c.UID != 0 && *set.Mode&unix.S_ISGID != 0):
		return false
	case (set.UID != nil || set.GID != nil) && (c.UID != 0 || attr.Mode&setIDs != 0 || set.Mode != nil):
		return false
	}
	return timeIsKept(set.Atime) && timeIsKept(set.Mtime)
}

// commitHere makes what was written part of a file, if that can be answered here.
func (i *inode) commitHere(p *proposal) (attr Attr, at writeback.Mark, done bool) {
	c, l := i.c, i.c.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.owned(i.id)
	if !c.mayAnswer() || h == nil || p.within > h.attr.Size || h.attr.Mode&setIDs != 0 && p.writer.UID != 0 {
		return Attr{}, writeback.Mark{}, false
	}
	blocks, sure := p.blocks(&h.attr, uint64(c.chunkSize))
	if !sure {
		return Attr{}, writeback.Mark{}, false
	}
	mtime := time.Unix(p.mtime.Unix(), int64(p.mtime.Nanosecond()))
	if !keptTime(mtime) {
		return Attr{}, writeback.Mark{}, false
	}
	now := l.now()
	ctime := h.attr.Ctime
	if !mtime.Equal(h.attr.Mtime) {
		ctime = latest(ctime, earliest(mtime, now))
	}
	l.localChange(h, ctime)
	h.attr.Mtime = mtime
	h.attr.Size, h.attr.Blocks = max(h.attr.Size, p.size), blocks
	change := newChange(pb.ChangeBehind_COMMIT, p.writer, now)
	change.Inode, change.Size, change.Chunks, change.Mtime, change.Growing = uint64(i.id), p.size, p.chunks, wire.Time(mtime), p.growing
	return h.attr, c.queue.Append(change), true
}

// blocks is the st_blocks that a file will have, if that is clear: the file has one chunk; or
// no chunk comes to it, and it ends in the same one as before.
func (p *proposal) blocks(attr *Attr, chunkSize uint64) (blocks uint64, sure bool) {
	size := max(attr.Size, p.size)
	switch {
	case !p.last:
		return 0, false
	case size <= chunkSize && (len(p.streams) == 0 || len(p.streams) == 1 && p.streams[0].index == 0):
		if attr.Blocks == 0 && len(p.streams) == 0 {
			return 0, true
		}
		return uint64(heldIn(int64(size)) / 512), true
	case !p.known:
		return 0, false
	case size == attr.Size:
		return attr.Blocks, true
	}
	end := (size - 1) / chunkSize
	endsThere := func(st *stream) bool { return st.index == end }
	if attr.Size <= end*chunkSize || !slices.ContainsFunc(p.streams, endsThere) {
		return 0, false
	}
	base := int64(end * chunkSize)
	return attr.Blocks + uint64(heldIn(int64(size)-base)-heldIn(int64(attr.Size)-base))/512, true
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

func earliest(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}
