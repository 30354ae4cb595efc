package state

import (
	"maps"
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// A file is saved in place by truncating it to zero and writing it again. The truncation is durable
// at once, and the new data is not. So the synced content moves to a frozen copy (versions.go), which
// lasts until the file is next synced. If a power cut takes any of the new data before that, the file
// gets the old content back. This costs no flush, and the copy counts in no quota.
//
// Further truncations keep the first copy, because the versions in between were never synced.
//
// The section of a checkpoint:
//
//	110 rewrites  in order of inodes: u64 inode, u32 slot of the frozen copy, u64 change,
//	              u64 writer, u64 starts
const (
	OpRewrite              Op = 240 // a SetAttr with KeepOld
	OpMarkSyncedBackground Op = 241 // a MarkSynced with Background
	OpRevertRewrite        Op = 242
	OpCloseRewrites        Op = 243

	sectionRewrites uint8 = 110

	// RewriteLevel is the feature level of these commands.
	RewriteLevel = proto.FeatureLevel17

	maxRewrites = 1 << 18 // further truncations keep nothing
)

// Rewrite describes a file that has not been synced since it was truncated to zero.
type Rewrite struct {
	Change uint64          // the file's Attr.Change after the last truncation
	Writer proto.SessionID // it has begun to save the file, and has neither added data nor closed it; or 0

	old    uint32 // slot of the frozen copy
	starts uint64 // chunkserverStarts at the last truncation
}

// rewriter begins and ends rewrites.
type rewriter struct{ *tables }

// Rewrite returns the rewrite of a file, if its old content is being kept.
func (u Unsynced) Rewrite(ino proto.InodeID) (Rewrite, bool) {
	w, ok := u.s.unsynced.rewrites[ino]
	return w, ok
}

// Rewritten lists the files whose old content is being kept, in order.
func (u Unsynced) Rewritten() []proto.InodeID { return slices.Sorted(maps.Keys(u.s.unsynced.rewrites)) }

// RestartedSince reports whether any chunkserver has started since a rewrite's truncation.
func (u Unsynced) RestartedSince(w Rewrite) bool {
	return rewriter{&u.s.tables}.chunkserverStarts() != w.starts
}

// KeptBytes returns the data that only the old content of rewritten files holds, before replication.
func (u Unsynced) KeptBytes() (sum uint64) {
	for _, w := range u.s.unsynced.rewrites {
		retention{&u.s.tables}.data(w.old).each(func(chunk uint32, _, bytes uint64) {
			if u.s.chunks.get(chunk).references() == 1 {
				sum += bytes
			}
		})
	}
	return sum
}

func (t rewriter) chunkserverStarts() (sum uint64) {
	for i := uint32(1); i < t.nodes.length; i++ {
		sum += proto.Incarnation(t.nodes.get(i).incarnation).Start()
	}
	return sum
}

// beginRewrite truncates a file to zero, and keeps what a power cut would have left of it. The caller
// raises the change counter.
func (e editor) beginRewrite(opener proto.SessionID) (freed []Chunk) {
	t, ino := rewriter{e.t}, e.t.inodeID(e.slot)
	w, begun := t.unsynced.rewrites[ino]
	if !begun {
		size := syncedSize(e.t, e.slot)
		if size == 0 || !e.mayKeepOld() {
			return e.truncate(0)
		}
		// A search for tails to trim would be wasted on chunks that are about to go.
		defer func(shrinks uint64) { t.shrinks = shrinks }(t.shrinks)
		freed = e.truncate(size)
		for _, x := range t.unsynced.files[ino].Chunks {
			if x.NeverSynced {
				freed = append(freed, e.punchChunk(x.Index)...)
			}
		}
		w.old = e.newFrozenCopy()
		t.open(w.old).putVolume(0) // the file's own may be removed first
	}
	freed = append(freed, e.truncate(0)...)
	t.unsynced.put(ino, UnsyncedFile{}) // a loss in a kept chunk is none of the new data
	t.unsynced.putRewrite(ino, Rewrite{Change: t.change(e.slot) + 1, Writer: opener, old: w.old, starts: t.chunkserverStarts()})
	return freed
}

// mayKeepOld excludes a file under construction, because its synced size is unknown.
func (e editor) mayKeepOld() bool {
	t := e.t
	return t.nlink(e.slot) > 0 && !t.isGrowing(e.slot) && len(t.unsynced.rewrites) < maxRewrites &&
		t.committedCount(t.inodes.get(e.slot).content) < hugeFile && t.room(0)
}

func (u *unsyncedTable) putRewrite(ino proto.InodeID, w Rewrite) {
	if u.rewrites == nil {
		u.rewrites = map[proto.InodeID]Rewrite{}
	}
	u.rewrites[ino] = w
}

// setWriter does nothing unless the file is being rewritten.
func (u *unsyncedTable) setWriter(ino proto.InodeID, writer proto.SessionID) {
	if w, ok := u.rewrites[ino]; ok {
		w.Writer = writer
		u.rewrites[ino] = w
	}
}

// endRewrite frees a file's old content, if it has any, and appends the chunks to freed.
func (t rewriter) endRewrite(ino proto.InodeID, freed []Chunk) []Chunk {
	w, ok := t.unsynced.rewrites[ino]
	if !ok {
		return freed
	}
	delete(t.unsynced.rewrites, ino)
	old, shrinks := t.open(w.old), t.shrinks
	first, all := len(freed), len(freed)+int(t.committedCount(t.inodes.get(w.old).content))
	if freed = old.releaseContent(freed); len(freed) >= all { // no chunk is left to be trimmed
		t.shrinks = shrinks
	}
	for i := range freed[first:] {
		freed[first+i].Inode = ino // and not the copy that has held them
	}
	old.releaseSlot()
	t.snapshots.dropCopy()
	return freed
}

func (t rewriter) endAllRewrites() (freed []Chunk) {
	for _, ino := range slices.Sorted(maps.Keys(t.unsynced.rewrites)) {
		freed = t.endRewrite(ino, freed)
	}
	return freed
}

// committedToRewrite follows a Commit. The old content goes if the new one may have been synced.
func (u Unsynced) committedToRewrite(c *Commit) (freed []Chunk) {
	untracked := !c.Sync.Tracked || u.OldClients() || u.Count() >= MaxUnsynced
	if c.Sync.FollowsSync || c.Sync.Size > 0 || untracked && len(c.Chunks) > 0 {
		return rewriter{&u.s.tables}.endRewrite(c.Inode, nil)
	}
	if c.Size > 0 {
		u.s.unsynced.setWriter(c.Inode, 0)
	}
	return nil
}

// OnlyOpenedBy reports whether a session has truncated a file by opening it, and has written nothing.
func (u Unsynced) OnlyOpenedBy(ino proto.InodeID, session proto.SessionID) bool {
	w, _ := u.Rewrite(ino)
	return session != 0 && w.Writer == session && u.s.inodes.get(ino.Slot()).content == 0
}

// CloseRewrites says that a session has closed files. Those that it has only truncated then stay
// empty after a power cut. They keep their old content in case data follows.
type CloseRewrites struct {
	Session proto.SessionID
	Inodes  []proto.InodeID
}

func (*CloseRewrites) Op() Op                     { return OpCloseRewrites }
func (c *CloseRewrites) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *CloseRewrites) fields(f codec) codec     { return f.session(&c.Session).inodes(&c.Inodes) }

func (c *CloseRewrites) apply(s *State) Result {
	for _, ino := range c.Inodes {
		if UnsyncedOf(s).OnlyOpenedBy(ino, c.Session) {
			s.unsynced.setWriter(ino, 0)
		}
	}
	return Result{}
}

// RevertRewrite gives a file its old content and modification time back, because a power cut has
// taken new data. The file may be in the trash. Result.Inode is 0, and nothing changes, if the file
// has been synced or truncated since the rewrite with that change counter.
type RevertRewrite struct {
	Inode  proto.InodeID
	Change uint64
	Now    Time
}

func (*RevertRewrite) Op() Op                     { return OpRevertRewrite }
func (c *RevertRewrite) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *RevertRewrite) fields(f codec) codec     { return f.inode(&c.Inode).u64(&c.Change).time(&c.Now) }

func (c *RevertRewrite) apply(s *State) Result {
	w, ok := s.unsynced.rewrites[c.Inode]
	if !ok || w.Change != c.Change {
		return Result{}
	}
	slot := c.Inode.Slot()
	e := s.open(slot)
	if s.trash.isKept(slot) { // so that the trash counts its new size
		e.setKept(false)
		defer e.setKept(true)
	}
	for _, x := range s.unsynced.files[c.Inode].Chunks {
		s.unsynced.discard(x.Chunk)
	}
	s.unsynced.put(c.Inode, UnsyncedFile{})
	freed := e.truncate(0)
	e.dropBlockMap()
	e.setSize(s.size(s.inodes.get(w.old)))
	s.open(w.old).shareWithCopy(e)
	s.shrinks++
	times := s.times(slot)
	times.mtime, times.ctime = s.times(w.old).mtime, c.Now
	e.setTimes(times)
	return Result{Inode: c.Inode, Freed: rewriter{&s.tables}.endRewrite(c.Inode, freed)}
}

// rewriteRecord is a record of sectionRewrites.
type rewriteRecord struct {
	inode proto.InodeID
	Rewrite
}

func (f codec) rewriteRecord(v *rewriteRecord) codec {
	return f.inode(&v.inode).u32(&v.old).u64(&v.Change).session(&v.Writer).u64(&v.starts)
}

func (w *checkpointWriter) rewrites(u *unsyncedTable) {
	w.begin(sectionRewrites)
	for _, ino := range slices.Sorted(maps.Keys(u.rewrites)) {
		w.put = writing(w.put).rewriteRecord(&rewriteRecord{ino, u.rewrites[ino]}).data
		w.next()
	}
}

func (l *loader) loadRewrites() {
	var last proto.InodeID
	l.each(sectionRewrites, func() {
		r := loadValue(l, codec.rewriteRecord)
		_, kind := l.asRegularFile(l.trash.inodeOrKept(r.inode))
		l.check(r.inode > last && kind == proto.OK && len(l.unsynced.rewrites) < maxRewrites, "a rewrite out of order or range")
		l.check(l.claimCopy(r.old) && l.inodes.get(r.old).kind() == typeFile, "a rewrite without a frozen copy of its own")
		l.unsynced.putRewrite(r.inode, r.Rewrite)
		last = r.inode
	})
}
