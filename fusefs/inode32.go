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
	reply []succession.Offset // where the last reply began, then its entries
}

// resume starts a reply after offset, and returns the cookie to continue from.
func (o *shortOffsets) resume(offset uint64) uint64 {
	if o == nil {
		return offset
	}
	start := succession.Offset{Offset: offset, Cookie: offset}
	if offset >= firstOffset {
		top := min(offset-firstOffset, math.MaxInt64>>offsetShift)
		start.Cookie = (top+1)<<offsetShift - 1
	}
	for _, pair := range o.reply {
		if pair.Offset == offset {
			start = pair
		}
	}
	o.reply = append(o.reply[:0], start)
	return start.Cookie
}

// next returns the offset of the reply's next entry.
func (o *shortOffsets) next(cookie uint64) uint64 {
	if o == nil {
		return cookie
	}
	offset := max(cookie>>offsetShift+firstOffset, o.reply[len(o.reply)-1].Offset+1)
	o.reply = append(o.reply, succession.Offset{Offset: offset, Cookie: cookie})
	return offset
}
