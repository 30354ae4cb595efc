package state

import (
	"math"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// In a checkpoint, a frozen copy is an inode whose nlink is 2^32-1. A free slot that has versions is
// not in the free list. The sections are:
//
//	32 last snapshot  at most one record: u32 the highest id issued (not 0)
//	33 snapshots      in order of ids: u32 id, u8 phase, then as the payload of CreateSnapshot
//	34 versions       in order of slots and snapshots:
//	                  u8 1, u32 slot, u32 snapshot, u32 volume, u32 slot of the copy (0: none); with a
//	                  copy also: u32 nlink, and of a directory (else 0) u32 entries, u32 parent, u64
//	                  cookie of its entry there.
//	                  A directory's is followed by its changed entries, in order of cookies:
//	                  u8 2, u32 inode slot (0: absent), u8 discriminator, u8 type (mode >> 12), name
const (
	sectionLastSnapshot uint8 = 32 + iota
	sectionSnapshots
	sectionVersions
)

const (
	storedFrozen = math.MaxUint32

	recordVersion      = 1
	recordChangedEntry = 2
)

func (w *checkpointWriter) snapshots(t *tables) {
	if w.begin(sectionLastSnapshot); t.snapshots.last != 0 {
		w.u32(uint32(t.snapshots.last))
	}
	w.begin(sectionSnapshots)
	for _, s := range t.snapshots.list {
		w.u32(uint32(s.ID))
		w.u8(uint8(s.Phase))
		w.put = (&CreateSnapshot{Volume: s.Volume, Name: s.Name, UUID: s.UUID, Rule: s.Rule, Now: s.Time}).Encode(w.put)
		w.next()
	}
	w.begin(sectionVersions)
	t.snapshots.versionsByInode().walk(t.snapshots.byInode, 0, func(i uint32) bool {
		v := t.snapshots.version(i)
		w.u8(recordVersion)
		w.u32(v.slot)
		w.u32(uint32(v.snapshot))
		w.u32(v.volume)
		if w.u32(v.copy); v.copy != 0 {
			w.u32(v.nlink)
			w.u32(v.entries)
			w.u32(v.parent)
			w.u64(v.cookie)
		}
		w.next()
		return t.entryTrie(v.slot).walk(v.changed, 0, func(entry uint32) bool {
			e := t.arenaOf(v.slot).block(entry)
			w.u8(recordChangedEntry)
			w.u32(entryInode(e))
			w.u8(e[4])
			w.u8(e[5])
			w.name(entryName(e))
			w.next()
			return true
		})
	})
}

// shortFiles writes the section that unfenced.go describes.
func (w *checkpointWriter) shortFiles(t *tables) {
	w.begin(sectionShortFiles)
	for _, info := range t.snapshots.list {
		if info.Short != nil {
			w.u32(uint32(info.ID))
			w.put = writing(w.put).shortFiles(info.Short).data
			w.next()
		}
	}
}

// versionLoader reads the section of versions.
type versionLoader struct {
	*loader
	previous uint32 // the version read last
	cookie   uint64 // of the entry read last
}

func (l *loader) loadSnapshots() {
	l.snapshots.last = 0 // loading the last restore has raised it
	l.each(sectionLastSnapshot, func() {
		l.check(l.snapshots.last == 0, "two counters of snapshots")
		l.snapshots.last = l.snapshotID()
		l.check(l.snapshots.last != 0, "the counter of snapshots out of range")
	})
	l.each(sectionSnapshots, func() {
		id, phase, c := l.snapshotID(), SnapshotPhase(l.u8()), loadCommand[CreateSnapshot](l)
		l.inOrder(uint32(id), false)
		ok := id <= l.snapshots.last && phase >= SnapshotPending && phase <= SnapshotFreeing && c.valid() && c.Volume < l.volumes.length
		l.check(ok && len(l.snapshots.list) < MaxSnapshots, "a snapshot out of range")
		if _, taken := l.SnapshotByName(c.Volume, c.Name); phase <= SnapshotReady {
			l.check(!taken && l.volumes.isLive(c.Volume), "a snapshot with a duplicate name, or of a removed volume")
		}
		l.snapshots.add(c.info(id, phase))
	})
	v := &versionLoader{loader: l}
	l.each(sectionVersions, v.load)
	l.after(v.checkInodes)
	l.after(v.checkEntries)
	l.after(v.checkChunks)
	l.after(func() { l.laterNames.rebuild(&l.tables) })
}

func (l *versionLoader) load() {
	switch l.u8() {
	case recordVersion:
		l.loadVersion()
	case recordChangedEntry:
		l.loadChangedEntry()
	default:
		l.check(false, "unknown record in the section of versions")
	}
}

func (l *versionLoader) loadVersion() {
	v := version{slot: l.u32(), snapshot: l.snapshotID(), volume: l.u32(), copy: l.u32()}
	if v.copy != 0 {
		v.nlink, v.entries, v.parent, v.cookie = l.u32(), l.u32(), l.u32(), l.u64()
	}
	var before version
	if l.previous != 0 {
		before = *l.snapshots.version(l.previous)
	}
	snapshot := l.snapshots.get(v.snapshot)
	ok := v.slot != 0 && v.slot < l.inodes.length && !l.inodes.get(v.slot).frozen() && v.volume < l.volumes.length
	l.check(ok && inodeKey(v.slot, v.snapshot) > inodeKey(before.slot, before.snapshot), "a version out of order or range")
	l.check(ok && snapshot != nil && l.volumes.encloses(snapshot.Volume, v.volume), "a version that its snapshot does not cover")
	if l.bad || l.err != nil {
		return
	}
	if v.copy != 0 {
		l.checkCopy(&v, &before)
	}
	if l.err == nil {
		l.previous, l.cookie = l.snapshots.addVersion(v), 0
	}
}

// copyClaims records which frozen copies belong to a version or a rewrite.
type copyClaims struct {
	claimed []bool // by index of an inode
	count   uint64
}

// claimCopy fails unless a slot has a frozen copy that nothing has claimed yet.
func (l *loader) claimCopy(slot uint32) bool {
	if slot == 0 || slot >= l.inodes.length || !l.inodes.get(slot).frozen() {
		return false
	}
	if l.copies.claimed == nil {
		l.copies.claimed = make([]bool, l.inodes.size())
	}
	claimed := &l.copies.claimed[l.inodes.index(slot)]
	first := !*claimed
	*claimed = true
	l.copies.count++
	return first
}

func (l *loader) checkCopiesClaimed() {
	l.check(l.copies.count == l.snapshots.copies, "a frozen copy without a version")
}

func (l *versionLoader) checkCopy(v, before *version) {
	if l.check(l.claimCopy(v.copy), "a version without a frozen copy of its own"); l.err != nil {
		return
	}
	n, live := l.inodes.get(v.copy), l.inodes.get(v.slot)
	sameType := (live.mode == 0 || live.kind() == n.kind()) &&
		(before.slot != v.slot || before.copy == 0 || l.inodes.get(before.copy).kind() == n.kind())
	l.check(sameType, "a version of another type than its inode")
	if n.isDir() {
		l.check(v.nlink != 1 && v.nlink <= maxDirLinks && v.parent != 0 && v.parent < l.inodes.length && v.cookie <= math.MaxInt64,
			"a version of a directory out of range")
	} else {
		l.check(v.nlink >= 1 && v.nlink <= MaxLinks && v.entries == 0 && v.parent == 0 && v.cookie == 0, "a version of a file out of range")
	}
}

func (l *versionLoader) loadChangedEntry() {
	child, discriminator, kind, name := l.u32(), l.u8(), l.u8(), l.name()
	l.check(l.previous != 0 && l.snapshots.version(l.previous).parent != 0, "a changed entry outside a version of a directory")
	l.check(posix.CheckName(name) == proto.OK && !isDot(name) && !isDotDot(name), "a name out of range")
	l.check(child < l.inodes.length && kind < 16 && (child == 0) == (kind == 0), noSuchInode)
	cookie := l.cookieBase(name) | uint64(discriminator)
	if l.check(cookie > l.cookie, "entries out of order"); l.bad || l.err != nil {
		return
	}
	v := l.snapshots.versions.mut(l.previous)
	entry := l.newEntry(v.slot, name, cookie, child, uint16(kind)<<12)
	v.changed, l.cookie = l.entryTrie(v.slot).insert(v.changed, cookie, entry), cookie
}

// checkInodes checks that each slot that is kept free belongs to a version.
func (l *versionLoader) checkInodes() {
	kept, last := 0, uint32(0)
	l.snapshots.versionsByInode().walk(l.snapshots.byInode, 0, func(i uint32) bool {
		slot := l.snapshots.version(i).slot
		if n := l.inodes.get(slot); slot != last && n.mode == 0 && n.generation != retired {
			kept++
		}
		last = slot
		return true
	})
	l.check(kept == len(l.keptSlots), "the inode free list does not match the versions")
	for _, slot := range l.keptSlots {
		l.check(l.snapshots.versionFrom(slot, 0) != 0, "a free inode is not in the free list")
	}
	l.inodeTrie().walk(l.growing, 0, func(slot uint32) bool {
		l.check(!l.snapshotted(slot) || l.level >= 13, "a snapshot of a file under construction")
		return true
	})
}

// checkEntries checks that parents and changed entries lead to inodes that their snapshot sees.
func (l *versionLoader) checkEntries() {
	l.snapshots.versionsByInode().walk(l.snapshots.byInode, 0, func(i uint32) bool {
		v := l.snapshots.version(i)
		snapshot := l.snapshots.get(v.snapshot)
		if v.parent != 0 && v.nlink > 0 && snapshot.Phase <= SnapshotReady && v.slot != l.volumes.info(snapshot.Volume).Root.Slot() {
			parent, ok := l.viewIn(snapshot, v.parent)
			l.check(ok && l.inodes.get(parent.data).isDir(), "a directory whose parent its snapshot lacks")
		}
		return snapshot.Phase == SnapshotFreeing || l.entryTrie(v.slot).walk(v.changed, 0, func(entry uint32) bool {
			if e := l.arenaOf(v.slot).block(entry); entryInode(e) != 0 {
				child, ok := l.viewIn(snapshot, entryInode(e))
				l.check(ok && l.inodes.get(child.data).kind() == uint32(e[5])<<12, "an entry for an inode that its snapshot lacks")
			}
			return l.err == nil
		})
	})
}

// checkChunks checks that frozen copies have nothing writable, and that sealed chunks are in at most
// one live file.
func (l *versionLoader) checkChunks() {
	if l.snapshots.copies == 0 {
		return
	}
	inLiveFile := make([]bool, l.chunks.size())
	for slot := uint32(1); slot < l.chunks.length; slot = l.chunks.next(slot) {
		switch c := l.chunks.get(slot); {
		case !c.live() || c.shared():
		case l.inodes.get(c.inode).frozen():
			l.check(c.reference() && c.clone() == 0, "a frozen copy with a chunk of its own")
		case c.reference() && l.chunks.get(c.target()).sealed():
			l.check(!inLiveFile[l.chunks.index(c.target())], "a sealed chunk with several references")
			inLiveFile[l.chunks.index(c.target())] = true
		}
	}
}
