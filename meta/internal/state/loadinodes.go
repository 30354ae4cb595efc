package state

import "github.com/distrifs/distrifs/proto"

// inodeRecord is what a checkpoint says of a slot for inodes.
type inodeRecord struct {
	form           uint8
	frozen         bool
	mode           uint16
	generation     uint32 // or the length of a gap
	nlink          uint32
	uid, gid, rdev uint32
	volume, policy uint32
	size, change   uint64
	times          times
}

func (l *loader) decodeInode(r *inodeRecord) {
	r.form, r.generation = l.u8(), l.u32()
	if r.form == formGap {
		l.decodeGap(r.generation)
		return
	}
	l.check(r.form <= formInodeFar, "unknown inode record type")
	l.countSlot("too many inodes")
	if r.form == formFree {
		return
	}
	r.mode, r.nlink, r.uid, r.gid, r.rdev, r.size = l.u16(), l.u32(), l.u32(), l.u32(), l.u32(), l.u64()
	if r.frozen = r.nlink == storedFrozen && l.level >= 10; r.frozen {
		r.nlink = 0
	}
	if r.volume = 0; l.format > checkpointFormatLevel4 {
		r.volume = l.u32()
		l.lastVolume = max(l.lastVolume, r.volume)
	}
	if r.policy = 0; l.format > checkpointFormatLevel5 {
		r.policy = uint32(l.u16())
		l.lastPolicy = max(l.lastPolicy, r.policy)
	}
	mtime, btime := l.stamp(), l.stamp()
	r.change = l.u64()
	r.times = l.times(r.form, mtime, btime)
	l.check(r.generation != retired && r.change <= maxChange, "an inode out of range")
	l.checkContent(r, uint32(r.mode)&typeMask)
}

// times reads what a form has besides two stamps, and gives all times. Each form is for
// times that the one before cannot hold.
func (l *loader) times(form uint8, mtime, btime stamp) times {
	w := times{atime: btime.time(), mtime: mtime.time(), ctime: mtime.time(), btime: btime.time()}
	switch form {
	case formInodeTimes:
		atime, ctime := l.stamp(), l.stamp()
		l.check(atime != btime || ctime != mtime, "non-canonical timestamp encoding")
		w.atime, w.ctime = atime.time(), ctime.time()
	case formInodeFar:
		w = times{atime: l.time(), mtime: l.time(), ctime: l.time(), btime: l.time()}
		l.check(mtime == 0 && btime == 0 && w.far(), "non-canonical timestamp encoding")
	}
	return w
}

// checkContent checks what depends on the type.
func (l *loader) checkContent(r *inodeRecord, kind uint32) {
	isDevice := kind == typeChar || kind == typeBlock
	l.check(r.rdev == 0 || isDevice, "a device number on an inode that is not a device")
	switch kind {
	case typeDir:
		l.check(r.size == 0 && (r.nlink == 0 || r.nlink >= 2) && r.nlink <= maxDirLinks, "a directory out of range")
		return
	case typeFile:
		l.check(r.size <= MaxFileSize, "size of a file out of range")
	case typeLink:
		l.check(r.size >= 1 && r.size <= proto.MaxSymlink, "size of a symlink out of range")
		l.symlinks++
	case typeChar, typeBlock, typeFIFO, typeSocket:
		l.check(r.size == 0, "size of a special file out of range")
	default:
		l.check(false, "unknown type of an inode")
	}
	l.check(r.nlink <= MaxLinks || r.nlink == unnamed && kind == typeFile, "link count out of range")
}

func (l *loader) putInode(r *inodeRecord) string {
	if r.form == formGap {
		l.skipInodes(r.generation)
		return ""
	}
	e := l.open(l.inodes.extend())
	n := e.record()
	if r.form == formFree {
		n.generation = r.generation
		return ""
	}
	l.inodes.live++
	*n = inode{generation: r.generation, mode: r.mode}
	e.putTimes(r.times)
	e.putOwner(ownerKey{r.uid, r.gid, r.volume, r.policy})
	e.putSize(r.size)
	e.putChange(r.change)
	switch n.kind() {
	case typeDir:
		e.makeDirectory()
		*e.directory() = directory{nlink: r.nlink}
	default:
		n.nlink, n.content = uint16(r.nlink), r.rdev
	}
	if r.frozen {
		n.nlink = frozenCopy
		l.snapshots.copies++
		return ""
	}
	if n.kind() == typeFile {
		l.counts.bytes += r.size
	}
	l.counts.add(n.kind(), 1)
	return ""
}
