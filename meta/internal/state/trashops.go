package state

import (
	"cmp"
	"errors"
	"maps"
	"slices"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// The commands of the trash.
//
// The sections of a checkpoint:
//
//	48 trash counter   at most one record: u64 the highest sequence issued (not 0)
//	49 trash settings  in order of volumes: as the payload of SetTrash
//	50 trash entries   in order of sequences: the block, see trash.go
//	51 kept inodes     in order: u32 slot
const (
	OpSetTrash  Op = 112
	OpDropTrash Op = 113
	OpUntrash   Op = 114

	sectionTrashCounter  uint8 = 48
	sectionTrashSettings uint8 = 49
	sectionTrashEntries  uint8 = 50
	sectionKept          uint8 = 51
)

func (f codec) trashID(v *TrashID) codec { return f.inode(&v.Inode).u64(&v.Sequence) }

// SetTrash replaces the setting of a volume. From feature level 13 on, the setting also applies to
// all that has left the volume's tree before. NotFound: the volume has been removed.
type SetTrash struct {
	Volume uint32
	TrashSetting
}

func (*SetTrash) Op() Op                     { return OpSetTrash }
func (c *SetTrash) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *SetTrash) fields(f codec) codec {
	f = f.u32(&c.Volume).duration(&c.Keep).u64(&c.Max)
	return f.require(c.Keep >= 0 && c.Keep <= MaxTrashKeep)
}

func (c *SetTrash) apply(s *State) Result {
	if !s.volumes.isLive(c.Volume) {
		return Result{Kind: proto.NotFound}
	}
	before, _ := s.trash.setting(c.Volume)
	if s.trash.set(c.TrashSetting, c.Volume); s.level >= 13 {
		if s.trash.adopt(c.Volume); c.Keep != before.Keep {
			s.trash.overrule(c.Volume, c.Keep < before.Keep)
		}
	}
	return Result{}
}

func (t *trashTable) set(setting TrashSetting, volumes ...uint32) {
	settings := map[uint32]TrashSetting{}
	maps.Copy(settings, t.settings)
	for _, volume := range volumes {
		settings[volume] = setting
	}
	t.settings = settings
}

// adopt moves the entries that were removed below a volume's root before it was one into its queues.
// Their inodes stay in their volume, or an export would get to see what was removed before it began.
func (t *trashTable) adopt(volume uint32) {
	outside := func(id uint32) bool {
		return !t.volumes.encloses(volume, id) && t.volumes.encloses(t.volumes.innermostLive(id), volume)
	}
	adopted := map[uint32]uint32{} // the new queues of directories, which are newer than their entries
	for _, entry := range slices.Backward(slices.Collect(t.entries(0, outside))) {
		r := t.record(entry)
		dir, ok := t.inodeOrKept(r.parent)
		if !ok {
			continue
		}
		if queue := cmp.Or(adopted[dir], t.host.volume(dir)); t.volumes.encloses(volume, queue) {
			r.name, r.volume, adopted[r.slot] = slices.Clone(r.name), queue, queue
			t.remove(entry)
			t.add(&r)
		}
	}
}

// overrule drops the settings of removed volumes in favor of that of a live one, because nobody
// could change them otherwise. A time that has grown shortens none. It follows set, so the map is
// not shared.
func (t *trashTable) overrule(volume uint32, shortened bool) {
	maps.DeleteFunc(t.settings, func(id uint32, own TrashSetting) bool {
		now, of := t.setting(t.volumes.innermostLive(id))
		return !t.volumes.isLive(id) && of == volume && (shortened || own.Keep < now.Keep)
	})
}

// DropTrash removes entries, and frees the kept inodes that lose their last one. It skips entries
// that are gone, and from feature level 12 on directories that other entries were in.
type DropTrash struct{ Entries []TrashID }

func (*DropTrash) Op() Op                     { return OpDropTrash }
func (c *DropTrash) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *DropTrash) fields(f codec) codec {
	return listOf(f.atMost(MaxTrashBatch), &c.Entries, 8+8, codec.trashID)
}

func (c *DropTrash) apply(s *State) (r Result) {
	for _, id := range c.Entries {
		entry, slot := s.trash.find(id), id.Inode.Slot()
		if entry == 0 || s.trash.anchors(slot) {
			continue
		}
		if s.trash.lose(entry); s.trash.isKept(slot) && s.trash.entryOf(slot) == 0 {
			e := s.open(slot)
			e.setKept(false)
			r.Freed = e.freeInode(r.Freed)
		}
	}
	return r
}

// reapOrphan frees an orphan, or keeps its committed data for the trash.
func (s *State) reapOrphan(slot uint32, freed []Chunk) []Chunk {
	e := s.open(slot)
	if !s.trash.admit(slot) {
		return e.freeInode(freed)
	}
	if n := s.inodes.get(slot); n.kind() == typeFile && s.counts.assigned > 0 {
		drop := &DropAssigned{Inode: s.inodeID(slot)}
		for at := s.chunkFrom(n.content, 0); at != 0; at = s.chunkFrom(n.content, s.chunks.get(at).index()+1) {
			if c := s.chunks.get(at); c.reference() && c.clone() != 0 {
				drop.Chunks = append(drop.Chunks, s.chunkID(c.clone()))
			} else if !c.committed() {
				drop.Chunks = append(drop.Chunks, s.chunkID(at))
			}
		}
		freed = append(freed, drop.apply(s).Freed...)
	}
	e.setKept(true)
	return freed
}

// setKept moves an inode without a name between the orphans and the kept inodes. Stats count both
// as orphans.
func (e editor) setKept(kept bool) {
	e.meter()
	e.t.setOrphan(e.slot, !kept)
	e.t.trash.setKept(e.slot, kept)
	retention{e.t}.noteChange(e.slot, true)
}

// hasRightTo reports whether a caller may see, restore and purge an entry. It must own the directory,
// or be able to search it and have removed the name or own the inode. If the directory is gone, it
// must own the inode.
func (t *tables) hasRightTo(r *trashRecord, cred *Cred) bool {
	dir, ok := t.trash.inodeOrKept(r.parent)
	if !ok {
		return cred.Owns(t.perms(r.slot))
	}
	return cred.Owns(t.perms(dir)) || t.may(dir, cred, posix.Exec) && (cred.UID == r.uid || cred.Owns(t.perms(r.slot)))
}

// MayUseTrash reports whether an entry exists, is within a volume, and the caller has a right to it.
func (s *State) MayUseTrash(id TrashID, cred Cred, volume uint32) bool {
	entry := s.trash.find(id)
	if entry == 0 {
		return false
	}
	r := s.trash.record(entry)
	return s.volumes.encloses(volume, s.volume(r.slot)) && s.hasRightTo(&r, &cred)
}

// Untrash turns an entry into a name, which need not be the old one. It makes the checks of a link.
// NotFound: the entry is gone, or the caller has no right to it. CrossDevice: the inode would leave
// its volume.
type Untrash struct {
	Header
	Entry  TrashID
	Parent proto.InodeID
	Name   []byte
	// Refill says that Parent is the old directory, and has just been restored itself. Its owner then
	// needs no permission on it, and it gets back the modification time from before the removal.
	Refill bool
}

func (*Untrash) Op() Op                     { return OpUntrash }
func (c *Untrash) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *Untrash) effects() Effects         { return Effects{Entries: [2]EntryName{{c.Parent, c.Name}}} }

func (c *Untrash) fields(f codec) codec {
	return f.header(&c.Header).trashID(&c.Entry).inode(&c.Parent).bytes(&c.Name).flag(&c.Refill)
}

// costs are the whole charge of a kept inode. Any other is charged already, but may move.
func (c *Untrash) costs(t *tables) []Cost {
	entry, l, kind := c.check(t)
	if kind != proto.OK {
		return nil
	}
	slot := t.trash.record(entry).slot
	owner := t.owner(t.inodes.get(slot))
	cost := Cost{Payer: Payer{t.volume(l.dir), owner.uid, owner.gid}, Usage: t.trash.keptUsage(slot), Retained: true}
	if !t.trash.isKept(slot) {
		cost.From = &Payer{owner.volume, owner.uid, owner.gid}
	}
	return []Cost{cost}
}

func (c *Untrash) apply(s *State) Result {
	entry, l, kind := c.check(&s.tables)
	if kind != proto.OK {
		return Result{Kind: kind}
	}
	r, before := s.trash.record(entry), s.times(l.dir).mtime
	s.untrash(entry, &l, c.Now)
	if c.Refill { // the earliest time wins, so the order of the entries does not matter
		w := s.times(l.dir)
		if w.mtime = r.parentMtime.time(); w.mtime.after(before) {
			w.mtime = before
		}
		s.open(l.dir).putTimes(w)
	}
	return Result{Inode: c.Entry.Inode}
}

// check finds the entry and the new name.
func (c *Untrash) check(t *tables) (entry ref, l location, kind proto.Kind) {
	if entry = t.trash.find(c.Entry); entry == 0 {
		return 0, l, proto.NotFound
	}
	r, cred := t.trash.record(entry), &c.Cred
	_, hasParent := t.trash.inodeOrKept(r.parent)
	switch dir, ok := t.inode(c.Parent); {
	case !t.hasRightTo(&r, cred), !hasParent && t.level < 12:
		return 0, l, proto.NotFound
	case c.Refill && c.Parent != r.parent:
		return 0, l, proto.Invalid
	case c.Refill && ok && cred.Owns(t.perms(dir)):
		cred = &Cred{}
	}
	if l, kind = t.locate(c.Parent, c.Name, cred); kind != proto.OK {
		return 0, l, kind
	}
	if l.entry != 0 || l.isDots() {
		return 0, l, proto.Exists
	}
	if kind = t.mayAdd(&l, cred); kind == proto.OK {
		kind = t.mayReturnTo(&r, l.dir, &c.Cred)
	}
	return entry, l, kind
}

// mayReturnTo makes the checks that depend on the inode.
func (t *tables) mayReturnTo(r *trashRecord, dir uint32, cred *Cred) proto.Kind {
	own, target, isDir := t.volume(r.slot), t.volume(dir), t.inodes.get(r.slot).isDir()
	if r.marks&markVolumeRoot != 0 {
		own = t.volumes.info(own).Parent
	}
	switch {
	case own != target && !t.trash.mayChangeVolume(r, own, target):
		return proto.CrossDevice
	case t.flags(r.slot) != 0:
		return proto.NotPermitted
	case isDir && r.parent != t.inodeID(dir) && !cred.Owns(t.perms(r.slot)) && !t.may(r.slot, cred, posix.Write):
		return proto.Access // as for a rename
	case isDir && t.directory(dir).nlink >= maxDirLinks, !isDir && t.nlink(r.slot) >= MaxLinks:
		return proto.TooManyLinks
	case !t.room(0):
		return proto.NoSpace
	}
	return proto.OK
}

// mayChangeVolume reports whether an inode may return to another volume than its own. One without a
// name follows its directory. From feature level 12 on, it may also leave a volume that has been
// removed, because its path may have been made again. It stays within every volume that exists.
func (t *trashTable) mayChangeVolume(r *trashRecord, own, target uint32) bool {
	old, ok := t.inodeOrKept(r.parent)
	follows := ok && t.host.volume(old) == target
	switch {
	case t.host.nlink(r.slot) > 0:
		return false
	case !t.host.atLevel(12):
		return follows && t.volumes.encloses(own, target)
	}
	return (follows || !t.volumes.isLive(own)) && t.volumes.encloses(t.volumes.innermostLive(own), target)
}

// untrash replaces an entry by a name that Untrash.check has found.
func (t *tables) untrash(entry ref, l *location, now Time) {
	r := t.trash.record(entry)
	slot, e := r.slot, t.open(r.slot)
	t.trash.remove(entry)
	if t.trash.isKept(slot) {
		e.setKept(false)
	}
	if r.marks&markVolumeRoot != 0 {
		t.reviveVolume(slot, t.volume(l.dir))
	} else {
		e.putVolume(t.volume(l.dir))
	}
	if t.nlink(slot) == 0 {
		t.setOrphan(slot, false)
		t.counts.countOrphan(t.inodes.get(slot).kind(), -1)
	}
	e.addName(l.dir)
	if e.isDir() {
		t.putInSet(&t.flagged.revived, slot, !t.inSet(t.flagged.revived, slot))
	}
	e.changed(now)
	dir := t.open(l.dir)
	dir.addChild(l, e)
	dir.modified(now)
}

// reviveVolume gives a removed volume its root back, in a parent that mayChangeVolume allows. If it
// leaves a removed volume whose setting it follows, it takes that along, or its trash could expire
// in the middle of the restore.
func (t *tables) reviveVolume(root, parent uint32) {
	id := t.volume(root)
	if setting, of := t.trash.setting(id); of != id && !t.volumes.encloses(of, parent) {
		t.trash.set(setting, id)
	}
	shared := t.volumes.info(id).Parent
	for ; !t.volumes.encloses(shared, parent); shared = t.volumes.info(shared).Parent {
		t.usage.unnest(shared, id) // of its orphans
	}
	for outer := parent; outer != shared; outer = t.volumes.info(outer).Parent {
		t.usage.nest(outer, id)
	}
	*t.volumes.mut(id) = volumeRecord{root: t.inodeID(root), parent: parent}
}

// TrashCost returns what restoring an entry into a directory adds to the quotas.
func (s *State) TrashCost(id TrashID, dir proto.InodeID) Cost {
	v, _ := s.VolumeOf(dir)
	if s.trash.find(id) == 0 || !s.trash.isKept(id.Inode.Slot()) {
		return Cost{}
	}
	owner := s.perms(id.Inode.Slot())
	return Cost{Payer: Payer{v.ID, owner.UID, owner.GID}, Usage: s.trash.keptUsage(id.Inode.Slot()), Retained: true}
}

func (w *checkpointWriter) trash(t *tables) {
	w.begin(sectionTrashCounter)
	if t.trash.last != 0 {
		w.u64(t.trash.last)
	}
	w.begin(sectionTrashSettings)
	for _, volume := range slices.Sorted(maps.Keys(t.trash.settings)) {
		w.put = (&SetTrash{volume, t.trash.settings[volume]}).Encode(w.put)
		w.next()
	}
	w.begin(sectionTrashEntries)
	for entry := range t.trash.entries(0, func(uint32) bool { return true }) {
		r := t.trash.record(entry)
		w.put = r.appendTo(w.put)
		w.next()
	}
	w.inodeSet(sectionKept, t, t.trash.kept)
}

func (l *loader) loadTrash() {
	l.each(sectionTrashCounter, func() {
		l.check(l.trash.last == 0, "two trash counters")
		l.trash.last = l.u64()
		l.check(l.trash.last != 0 && l.trash.last < 1<<62, "the trash counter is out of range")
	})
	l.each(sectionTrashSettings, func() {
		c := loadCommand[SetTrash](l)
		l.check(c.Volume >= l.last && c.Volume < l.volumes.length, "a trash setting out of order or range")
		if l.last = c.Volume + 1; l.trash.settings == nil {
			l.trash.settings = map[uint32]TrashSetting{}
		}
		l.trash.settings[c.Volume] = c.TrashSetting
	})
	var previous uint64
	l.each(sectionTrashEntries, func() { previous = l.loadTrashEntry(previous) })
	l.each(sectionKept, l.loadKept)
}

func (l *loader) loadTrashEntry(previous uint64) (sequence uint64) {
	r := trashRecord{
		sequence: l.u64(), parent: l.take.inode(), at: l.stamp(), parentMtime: l.stamp(),
		slot: l.u32(), uid: l.u32(), volume: l.u32(), marks: l.u8(), name: l.name(),
	}
	if l.bad || !l.liveInode(r.slot) {
		return 0
	}
	n := l.inodes.get(r.slot)
	l.check(r.sequence > previous && r.sequence <= l.trash.last && !l.trash.hasKey(r.slot, r.sequence), "trash entries out of order")
	l.check(posix.CheckName(r.name) == proto.OK && !isDot(r.name) && !isDotDot(r.name), "a name out of range")
	mayHaveMoved := l.level >= 12 // out of a removed volume, with another of its names
	l.check(r.marks < markEnd && r.volume < l.volumes.length && (mayHaveMoved || l.volumes.encloses(r.volume, l.volume(r.slot))), "a trash entry out of range")
	l.check(n.nlink != unnamed && (l.nlink(r.slot) > 0 || l.inSet(l.orphans, r.slot)), "a trash entry for an inode that never had a name")
	l.check(!n.isDir() || l.nlink(r.slot) == 0 && l.trash.entryOf(r.slot) == 0, "a directory in the trash has another name")
	l.check(r.marks&markVolumeRoot == 0 || n.isDir() && !l.volumes.isLive(l.volume(r.slot)), "the root of a live volume is in the trash")
	if dir, ok := l.tables.inode(r.parent); ok { // a directory follows its entries, which rules out cycles
		l.check(l.inodes.get(dir).isDir() && dir != r.slot && l.trash.entryOf(dir) == 0, "a trash entry is newer than its directory's")
	}
	if l.err == nil {
		l.trash.add(&r)
	}
	return r.sequence
}

func (l *loader) loadKept() {
	slot := l.u32()
	if l.inOrder(slot, false); l.bad || !l.liveInode(slot) {
		return
	}
	l.check(l.inSet(l.orphans, slot) && l.trash.entryOf(slot) != 0, "a kept inode has a name, or no trash entry")
	if l.err == nil {
		l.open(slot).setKept(true)
	}
}

// audit returns a check of the present counters against those of a trash that was loaded from them.
func (t *trashTable) audit() func(loaded *trashTable) error {
	queues := maps.Clone(t.queues)
	return func(loaded *trashTable) error {
		if !maps.EqualFunc(queues, loaded.queues, func(a, b trashQueue) bool { return a.entries == b.entries && a.kept == b.kept }) {
			return errors.New("the size of the trash is counted wrongly")
		}
		return nil
	}
}

// recounted returns a trash that has only counters, computed from the entries and the kept inodes.
func (t *trashTable) recounted() *trashTable {
	counted := &trashTable{}
	t.inodeTrie().walk(t.byInode, 0, func(entry uint32) bool {
		volume := t.record(entry).volume
		q := counted.queues[volume]
		q.entries++
		counted.putQueue(volume, q)
		return true
	})
	t.keptTrie().walk(t.kept, 0, func(slot uint32) bool {
		volume := t.host.volume(slot)
		q := counted.queues[volume]
		q.kept = q.kept.plus(t.keptUsage(slot))
		counted.putQueue(volume, q)
		return true
	})
	return counted
}
