package state

import "github.com/distrifs/distrifs/proto"

// accessDay is the age in seconds at which a relative read updates an access time.
const accessDay = 24 * 60 * 60

// AccessDue tells whether a read that is to be noted relatively (relatime of
// mount(8)) would move the access time: when that is not after the last change, or
// a day old. False if the inode is gone.
func (s *State) AccessDue(read Read) bool {
	slot, ok := s.inode(read.Inode)
	if !ok {
		return false
	}
	w, at := s.times(slot), read.At
	return at.after(w.atime) && (!w.atime.after(w.mtime) || !w.atime.after(w.ctime) || at.Sec-accessDay >= w.atime.Sec)
}

// Access moves access times forward, and changes nothing else: no ctime, no change
// counter. Inodes that are gone are passed over.
type Access struct{ Reads []Read }

func (*Access) Op() Op                     { return OpAccess }
func (c *Access) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *Access) fields(f codec) codec {
	return listOf(f, &c.Reads, 8+12, func(f codec, r *Read) codec { return f.inode(&r.Inode).time(&r.At) })
}

// apply moves access times forward.
func (c *Access) apply(s *State) Result {
	for _, read := range c.Reads {
		slot, ok := s.inode(read.Inode)
		if !ok {
			continue
		}
		if w := s.times(slot); read.At.after(w.atime) {
			w.atime = read.At
			s.openUnseen(slot).putTimes(w)
		}
	}
	return Result{Kind: proto.OK}
}
