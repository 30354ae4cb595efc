package state

import (
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// Inodes that are reserved are orphans, as files of O_TMPFILE are, and go like them when
// the session that reserved them has them open no more: nobody has to remember which
// they are.

// Reserve makes inodes that are to become what a client makes without waiting: empty
// files that nobody owns and that have no name, like those of MakeUnnamed. Result.Inodes
// are their ids, Result.Chunks the chunks of those that got one.
type Reserve struct {
	Header
	Chains [][]proto.NodeID // one for each inode, 1 to MaxAssign; not empty: assign chunk 0
	Volume uint32           // they can become files in this volume and those nested in it
	Policy uint32           // the number that the chains were placed for
}

func (c *Reserve) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *Reserve) effects() Effects         { return Effects{CreatesInodes: true, AssignsChunks: true} }

func (c *Reserve) Op() Op {
	if c.Policy != 0 {
		return OpReserveFor
	}
	if c.Volume != 0 {
		return OpReserveIn
	}
	return OpReserve
}

func (c *Reserve) fields(f codec) codec {
	f = f.header(&c.Header).chains(&c.Chains)
	if f.op != OpReserve {
		f = f.u32(&c.Volume)
	}
	if f.op == OpReserveFor {
		f = f.u32(&c.Policy)
	}
	return f
}

func (c *Reserve) apply(s *State) Result {
	if len(c.Chains) == 0 || len(c.Chains) > MaxAssign || c.Volume >= s.volumes.length ||
		uint64(c.Policy) > uint64(len(s.policies)) {
		return Result{Kind: proto.Invalid}
	}
	for _, chain := range c.Chains {
		if len(chain) == 0 {
			continue
		}
		if kind := s.checkNewChain(chain, c.Policy); kind != proto.OK {
			return Result{Kind: kind}
		}
	}
	owner := ownerKey{volume: c.Volume, policy: c.Policy}
	if c.Cred.IsSquashed() { // it can write to them, and could link one as it is
		owner.uid, owner.gid = posix.Nobody, posix.Nobody
	}
	var r Result
	for _, chain := range c.Chains {
		e := s.newUnnamed(typeFile, owner, c.Now)
		r.Inodes = append(r.Inodes, s.inodeID(e.slot))
		if len(chain) > 0 {
			r.Chunks = append(r.Chunks, s.chunkInfo(e.newChunk(0, chain)))
		}
		s.transient.usedOrphans.put(e.slot, !s.isReserved(e.slot))
	}
	return r
}

// MakeReserved is a Make of an inode that was reserved, and is as it was then: otherwise
// it fails with Stale. Chain is empty: a file has the chunk that was reserved with it, and
// anything else is made of an inode without one.
type MakeReserved struct {
	Make
	Inode proto.InodeID
}

func (*MakeReserved) Op() Op                     { return OpMakeReserved }
func (c *MakeReserved) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *MakeReserved) fields(f codec) codec     { return c.Make.fields(f).inode(&c.Inode) }

func (c *MakeReserved) effects() Effects {
	return Effects{Entries: [2]EntryName{{c.Parent, c.Name}}}
}

func (c *MakeReserved) apply(s *State) Result {
	slot, ok := s.inode(c.Inode)
	switch {
	case !ok || !s.isReserved(slot):
		return Result{Kind: proto.Stale}
	case len(c.Chain) > 0 || c.Mode&typeMask != typeFile && s.inodes.get(slot).content != 0:
		return Result{Kind: proto.Invalid}
	}
	return s.makeOf(&c.Make, slot)
}

// Reserved tells whether an inode is kept for a session that may make a file of it.
func (s *State) Reserved(ino proto.InodeID) bool {
	slot, ok := s.inode(ino)
	return ok && s.isReserved(slot)
}

// isReserved tells whether an inode is as Reserve made it.
func (t *tables) isReserved(slot uint32) bool {
	n := t.inodes.get(slot)
	if n.mode != typeFile || n.nlink != unnamed || n.change != 1 || n.size != 0 {
		return false
	}
	owner := t.owner(n)
	if t.level < 5 {
		return owner == ownerKey{} && n.cold == 0
	}
	// Whether there is a cold record depends on the owner's number, which differs among masters.
	return owner.uid == owner.gid && (owner.uid == 0 || owner.uid == posix.Nobody) &&
		t.change(slot) == 1 && t.size(n) == 0 && t.xattrs(slot) == 0
}

// becomes makes what newInode makes of an inode that is reserved.
func (e editor) becomes(mode uint32, owner ownerKey, now Time) {
	e.adopt()
	e.stampPolicy(owner.policy) // a client may have reflinked into it
	n := e.record()
	e.t.counts.add(n.kind(), -1)
	*n = inode{generation: n.generation, mode: uint16(mode), owner: n.owner, cold: n.cold, change: 1, content: n.content}
	e.putTimes(times{atime: now, mtime: now, ctime: now, btime: now})
	e.putOwner(owner)
	e.t.counts.add(n.kind(), 1)
}
