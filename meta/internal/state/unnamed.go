package state

import (
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// Files of O_TMPFILE are orphans from the start: nobody has to remember to remove
// them. What tells them from files that were unlinked is that they may be linked.

// MakeUnnamed makes a regular file that has no name, as O_TMPFILE does: an orphan
// that, unlike others, Link may give one.
type MakeUnnamed struct {
	Header
	Parent proto.InodeID  // a directory that the caller may make names in
	Mode   uint32         // permission bits
	Umask  uint32         // taken off the mode, unless the directory has a default ACL
	Chain  []proto.NodeID // not empty: assign chunk 0
}

func (*MakeUnnamed) Op() Op                     { return OpMakeUnnamed }
func (c *MakeUnnamed) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *MakeUnnamed) effects() Effects         { return Effects{CreatesInodes: true, AssignsChunks: true} }

func (c *MakeUnnamed) fields(f codec) codec {
	return f.header(&c.Header).inode(&c.Parent).u32(&c.Mode).u32(&c.Umask).chain(&c.Chain)
}

// apply makes such a file. It costs the directory nothing, whose permissions
// and group count as if a name had been made.
func (c *MakeUnnamed) apply(s *State) Result {
	dir, kind := s.dirSlot(c.Parent, &c.Cred)
	switch {
	case kind != proto.OK:
		return Result{Kind: kind}
	case s.directory(dir).nlink == 0:
		return Result{Kind: proto.NotFound}
	case posix.CheckFlags(s.flags(dir), posix.Extend) != proto.OK:
		return Result{Kind: proto.NotPermitted}
	case !s.may(dir, &c.Cred, posix.Write|posix.Exec):
		return Result{Kind: proto.Access}
	}
	if len(c.Chain) > 0 {
		if kind := s.checkChain(c.Chain); kind != proto.OK {
			return Result{Kind: kind}
		}
	}
	inherited := s.inherit(dir, &c.Cred, typeFile|c.Mode&posix.PermMask, c.Umask)
	e := s.newUnnamed(inherited.mode, ownerKey{c.Cred.UID, inherited.gid, s.volume(dir), s.inheritedPolicy(dir, typeFile)}, c.Now)
	e.receive(inherited)
	r := Result{Inode: s.inodeID(e.slot)}
	if len(c.Chain) > 0 {
		r.Chunks = e.assignFirst(c.Chain)
	}
	r.Attr = s.attr(e.slot)
	return r
}

// adopt makes an unnamed file one with 0 names that is about to get its first.
func (e editor) adopt() {
	e.t.setOrphan(e.slot, false)
	e.t.counts.countOrphan(typeFile, -1)
	e.record().nlink = 0
}

// newUnnamed makes an orphan that may still get a name.
func (t *tables) newUnnamed(mode uint32, owner ownerKey, now Time) editor {
	e := t.newInode(mode, owner, now)
	e.record().nlink = unnamed
	t.addOrphan(e.slot)
	return e
}
