package fusefs

import (
	"math"

	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/proto"
)

// A 32-bit program without large-file support gets EOVERFLOW for an inode number above 32 bits or a
// directory offset above 31. Options.Inode32 narrows both.

// hides reports whether an inode is the list of a volume's snapshots and must not be shown. All
// versions of a file would get one number, so that cp and diff would take them for one file. A single
// snapshot can be mounted.
func (s *fileSystem) hides(ino proto.InodeID) bool { return s.inode32 && ino.IsSnapshotDir() }

const (
	offsetShift = 33 // keeps 30 bits of a cookie, which leaves room for collisions below 2^31
	firstOffset = cookieDotDot + 1
)

// shortOffsets maps the cookies of an open directory to 31-bit offsets. An offset is the top of its
// cookie, raised where that collides with its predecessor. The kernel continues from an offset of
// the last reply, and those are remembered, so a listing is exact. Any other offset (seekdir, NFS)
// is exact unless it belongs to a collision. A nil *shortOffsets changes nothing.
type shortOffsets struct {
	reply []offsetPair // where the last reply began, then its entries
}

type offsetPair struct{ offset, cookie uint64 }

// resume starts a reply after offset, and returns the cookie to continue from.
func (o *shortOffsets) resume(offset uint64) uint64 {
	if o == nil {
		return offset
	}
	start := offsetPair{offset, offset}
	if offset >= firstOffset {
		top := min(offset-firstOffset, math.MaxInt64>>offsetShift)
		start.cookie = (top+1)<<offsetShift - 1
	}
	for _, pair := range o.reply {
		if pair.offset == offset {
			start = pair
		}
	}
	o.reply = append(o.reply[:0], start)
	return start.cookie
}

// next returns the offset of the reply's next entry.
func (o *shortOffsets) next(cookie uint64) uint64 {
	if o == nil {
		return cookie
	}
	offset := max(cookie>>offsetShift+firstOffset, o.reply[len(o.reply)-1].offset+1)
	o.reply = append(o.reply, offsetPair{offset, cookie})
	return offset
}

// export returns what a successor needs to continue the listing exactly.
func (o *shortOffsets) export() (list []succession.Offset) {
	for _, pair := range o.reply {
		list = append(list, succession.Offset{Offset: pair.offset, Cookie: pair.cookie})
	}
	return list
}

func (o *shortOffsets) inherit(list []succession.Offset) {
	for _, pair := range list {
		o.reply = append(o.reply, offsetPair{pair.Offset, pair.Cookie})
	}
}
