package state

import (
	"github.com/distrifs/distrifs/internal/acl"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// Attr gives the attributes of an inode; Stale if it is gone.
func (s *State) Attr(ino proto.InodeID) (Attr, proto.Kind) {
	if ino.InSnapshot() {
		return s.snapshotAttr(ino)
	}
	slot, ok := s.inode(ino)
	if !ok {
		return Attr{}, proto.Stale
	}
	return s.attr(slot), proto.OK
}

// Access checks permissions; mask is an or of 4 (read), 2 (write), 1 (execute or
// search). Stale, Access, ReadOnly.
func (s *State) Access(ino proto.InodeID, cred Cred, mask uint32) proto.Kind {
	if ino.InSnapshot() {
		return s.snapshotAccess(ino, &cred, mask&7)
	}
	slot, ok := s.inode(ino)
	switch {
	case !ok:
		return proto.Stale
	case !s.may(slot, &cred, mask&7):
		return proto.Access
	}
	return proto.OK
}

// SetAttr changes attributes as chmod, chown, truncate and utimensat do.
type SetAttr struct {
	Header
	Inode          proto.InodeID
	Set            AttrMask
	Mode, UID, GID uint32
	Size           uint64 // bytes; chunks wholly beyond it are freed
	Atime, Mtime   Time
	KeepOld        bool // a truncation to zero begins a rewrite; see rewrites.go

	// Opener, with KeepOld, is the session whose open with O_TRUNC this is, or 0.
	Opener proto.SessionID
}

func (c *SetAttr) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *SetAttr) Op() Op {
	if c.KeepOld {
		return OpRewrite
	}
	return OpSetAttr
}

func (c *SetAttr) fields(f codec) codec {
	f = f.impliedBy(OpRewrite, &c.KeepOld)
	f = f.header(&c.Header).inode(&c.Inode).u32((*uint32)(&c.Set)).u32(&c.Mode).u32(&c.UID).u32(&c.GID).
		u64(&c.Size).time(&c.Atime).time(&c.Mtime)
	if c.KeepOld {
		f = f.session(&c.Opener)
	}
	return f
}

// costs are those of a change of owner.
func (c *SetAttr) costs(t *tables) []Cost {
	slot, ok := t.inode(c.Inode)
	if !ok || c.Set&(SetUID|SetGID) == 0 || c.checkOwner(t, slot) != proto.OK {
		return nil
	}
	now := t.chargeOf(slot)
	to := now.Payer
	if c.Set&SetUID != 0 {
		to.UID = c.UID
	}
	if c.Set&SetGID != 0 {
		to.GID = c.GID
	}
	return []Cost{{Payer: to, Usage: now.Usage, From: &now.Payer}}
}

func (c *SetAttr) apply(s *State) Result {
	slot, ok := s.inode(c.Inode)
	if !ok {
		return Result{Kind: proto.Stale}
	}
	for _, check := range []func(*tables, uint32) proto.Kind{c.checkFlags, c.checkMode, c.checkOwner, c.checkSize, c.checkDrop, c.checkTimes} {
		if kind := check(&s.tables, slot); kind != proto.OK {
			return Result{Kind: kind}
		}
	}
	r := Result{Inode: c.Inode}
	if c.Set&^SetOpened != 0 {
		e := s.open(slot)
		e.setMode(c)
		e.setOwner(c)
		switch {
		case c.Set&SetSize == 0:
		case c.KeepOld && c.Size == 0:
			r.Freed = e.beginRewrite(c.Opener)
		default:
			r.Freed = e.truncate(c.Size)
		}
		e.dropPrivileges(c)
		e.setAttrTimes(c)
	}
	r.Attr = s.attr(slot)
	return r
}

func (c *SetAttr) checkMode(t *tables, slot uint32) proto.Kind {
	switch {
	case c.Set&^(attrMaskEnd-1) != 0:
		return proto.Invalid
	case c.Set&SetMode == 0:
		return proto.OK
	}
	return c.Cred.CheckChmod(t.perms(slot))
}

func (c *SetAttr) checkOwner(t *tables, slot uint32) proto.Kind {
	var uid, gid *uint32
	if c.Set&SetUID != 0 {
		uid = &c.UID
	}
	if c.Set&SetGID != 0 {
		gid = &c.GID
	}
	return c.Cred.CheckChown(t.perms(slot), uid, gid)
}

func (c *SetAttr) checkSize(t *tables, slot uint32) proto.Kind {
	if c.Set&SetSize == 0 {
		return proto.OK
	}
	n := t.inodes.get(slot)
	switch {
	case n.isDir():
		return proto.IsDir
	case n.kind() != typeFile:
		return proto.Invalid
	case !c.mayResize(t, slot):
		return proto.Access
	case c.Size > MaxFileSize:
		return proto.FileTooBig
	}
	return proto.OK
}

// mayResize checks that the caller may write to a file, or has it open for writing.
func (c *SetAttr) mayResize(t *tables, slot uint32) bool {
	if c.Set&SetOpened != 0 {
		return t.mayHaveOpened(slot, &c.Cred)
	}
	return t.may(slot, &c.Cred, posix.Write)
}

// mayHaveOpened reports whether the caller's claim to have a file open for writing is acceptable.
// Opens are not logged, so a squashed client could claim any.
func (t *tables) mayHaveOpened(slot uint32, cred *Cred) bool {
	return !cred.IsSquashed() || t.may(slot, &posix.AnyUser, posix.Write)
}

// checkDrop: who may write to a file takes its privileges away by doing so.
func (c *SetAttr) checkDrop(t *tables, slot uint32) proto.Kind {
	switch {
	case c.Set&(DropSetIDs|DropCapability) == 0:
		return proto.OK
	case t.inodes.get(slot).kind() != typeFile:
		return proto.Invalid
	case !c.mayResize(t, slot):
		return proto.Access
	}
	return proto.OK
}

// checkTimes applies the rules of utimensat. A truncation may set times to now without a further
// check, because it sets mtime anyway.
func (c *SetAttr) checkTimes(t *tables, slot uint32) proto.Kind {
	const explicit, now = SetAtime | SetMtime, SetAtimeNow | SetMtimeNow
	set := c.Set & (explicit | now)
	if set == 0 || set&explicit == 0 && c.Set&SetSize != 0 {
		return proto.OK
	}
	n := t.perms(slot)
	n.ACL = func() acl.List { return t.acl(slot, acl.AccessXattr) }
	return c.Cred.CheckUtimes(n, set == now)
}

func (e editor) setMode(c *SetAttr) {
	if c.Set&SetMode == 0 {
		return
	}
	e.putMode(c.Cred.Chmod(e.t.perms(e.slot), c.Mode))
	e.chmodACL()
}

// setOwner changes owner and group. Whoever does it, a file (not a directory) is no
// longer set-user-id, nor set-group-id if its group may execute it, and has no
// capabilities any more.
func (e editor) setOwner(c *SetAttr) {
	if c.Set&(SetUID|SetGID) == 0 {
		return
	}
	e.putMode(c.Cred.ModeAfterChown(e.t.perms(e.slot)))
	if !e.t.inodes.get(e.slot).isDir() {
		e.dropXattr(capabilityName)
	}
	owner := e.t.owner(e.t.inodes.get(e.slot))
	if c.Set&SetUID != 0 {
		owner.uid = c.UID
	}
	if c.Set&SetGID != 0 {
		owner.gid = c.GID
	}
	e.putOwner(owner)
}

// capabilityName is the attribute that holds the capabilities of an executable.
var capabilityName = []byte(proto.CapabilityXattr)

// dropPrivileges takes privileges from a file whose content is changed: the set-id
// bits if it is somebody other than root who does it, the capabilities in any case.
func (e editor) dropPrivileges(c *SetAttr) {
	if c.Set&(SetSize|DropCapability) != 0 {
		e.dropXattr(capabilityName)
	}
	switch {
	case c.Set&DropSetIDs != 0:
		e.putMode(c.Cred.ClearSetIDs(e.t.perms(e.slot)))
	case c.Set&SetSize != 0:
		e.written(&c.Cred)
	}
}

// written clears the set-id bits that a file loses when the caller changes its data.
func (e editor) written(cred *Cred) {
	e.putMode(cred.ModeAfterWrite(e.t.perms(e.slot)))
}

// setSize sets the size alone.
func (e editor) setSize(size uint64) {
	before := e.t.size(e.t.inodes.get(e.slot))
	if size > before && e.t.policy(e.t.policyNumber(e.slot)).Coded() { // they may no longer be small
		e.t.touchChunks(e.slot, before/e.t.config.ChunkSize, size/e.t.config.ChunkSize)
	}
	e.t.counts.bytes += size - before
	e.t.unsynced.resized(e.t.inodeID(e.slot), before, size, e.t.level)
	e.putSize(size)
}

// truncate sets the size and frees the chunks wholly beyond it. A file that grows keeps what it has
// reserved there.
func (e editor) truncate(size uint64) (freed []Chunk) {
	grows := size > e.t.size(e.t.inodes.get(e.slot))
	blocks := e.beginBlockChange(grows, blockset.Beyond(size))
	if !grows && size%e.t.config.ChunkSize != 0 {
		e.t.shrinks++
		retention{e.t}.noteChange(e.slot, true) // its usage may stay at the minimum of one block
	}
	e.t.setGrowing(e.slot, false)
	e.setSize(size)
	beyond := size / e.t.config.ChunkSize
	if size%e.t.config.ChunkSize != 0 {
		beyond++
	}
	if !grows || !e.t.inSet(e.t.reserving, e.slot) {
		freed = e.truncateChunks(beyond, nil)
	}
	if size == 0 {
		e.t.putInSet(&e.t.reserving, e.slot, false)
	}
	blocks.truncated(size)
	return freed
}

// setAttrTimes marks ctime, mtime if the size was set, and what was asked for.
func (e editor) setAttrTimes(c *SetAttr) {
	now := c.Now
	w := e.t.times(e.slot)
	w.ctime = now
	switch {
	case c.Set&SetMtime != 0:
		w.mtime = c.Mtime
	case c.Set&(SetMtimeNow|SetSize) != 0:
		w.mtime = now
	}
	switch {
	case c.Set&SetAtime != 0:
		w.atime = c.Atime
	case c.Set&SetAtimeNow != 0:
		w.atime = now
	}
	e.setTimes(w)
}
