package state

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// From feature level 16 the log knows which committed data has not been synced. A rename waits for
// such data, and a power cut may shorten a file by it without raising an alarm.
//
// Errors must fall on one side: data that may have been synced counts as synced, and is never
// discarded. Clients of 0.4.0 and older do not report their syncs, so while one is connected, all
// data counts as synced for that purpose.
//
// The sections of a checkpoint:
//
//	96 unsynced     in order of inodes, then of indexes: u64 inode, u64 synced size, u64 chunk,
//	                u64 index, u64 version, u64 change, flag never synced
//	97 discarded    oldest first: u64 chunk
//	98 old clients  at most one record: flag (set)
const (
	OpCommitTracked   Op = 224
	OpMarkSynced      Op = 225
	OpDiscardUnsynced Op = 226
	OpSetOldClients   Op = 227

	sectionUnsynced   uint8 = 96
	sectionDiscarded  uint8 = 97
	sectionOldClients uint8 = 98
)

const (
	// SyncTrackingLevel is the feature level from which unsynced data is logged.
	SyncTrackingLevel = proto.FeatureLevel(16)
	// MaxUnsynced bounds the chunks that are logged as unsynced. Further ones count as synced.
	MaxUnsynced = 1 << 20

	// exactSyncLevel is the feature level from which only a sync makes appended data count as synced.
	exactSyncLevel = proto.FeatureLevel17

	maxDiscarded = 1 << 18
)

// UnsyncedChunk is a committed chunk with writes that may not be on stable storage.
type UnsyncedChunk struct {
	Chunk       proto.ChunkID
	Index       uint64
	Version     proto.Version // at the first such write; a higher age means that writes were lost
	Change      uint64        // the file's Attr.Change after the last such commit
	NeverSynced bool
}

// UnsyncedFile describes the unsynced data of a file.
type UnsyncedFile struct {
	SyncedSize uint64          // a power cut must not make the file shorter than this
	Chunks     []UnsyncedChunk // by index; never empty, and replaced by a change
}

// SyncedFile says that a sync has covered a file up to a size, and its commits up to a change counter.
type SyncedFile struct {
	Inode        proto.InodeID
	Size, Change uint64
}

// WhollySynced covers all that has been committed to a file.
func WhollySynced(ino proto.InodeID) SyncedFile {
	return SyncedFile{ino, math.MaxUint64, math.MaxUint64}
}

// CommitSync is what a Commit says about stable storage; see pb.CommitSync.
type CommitSync struct {
	Tracked               bool // the other fields are valid
	Unsynced, FollowsSync bool
	Size, Change          uint64
}

type unsyncedTable struct {
	files      map[proto.InodeID]UnsyncedFile
	chunks     int             // in all files
	discarded  []proto.ChunkID // oldest first; elements are appended, never overwritten
	oldClients bool
	rewrites   map[proto.InodeID]Rewrite // see rewrites.go
}

func (u *unsyncedTable) put(ino proto.InodeID, f UnsyncedFile) {
	u.chunks += len(f.Chunks) - len(u.files[ino].Chunks)
	switch {
	case len(f.Chunks) == 0:
		delete(u.files, ino)
	case u.files == nil:
		u.files = map[proto.InodeID]UnsyncedFile{ino: f}
	default:
		u.files[ino] = f
	}
}

func (u *unsyncedTable) discard(id proto.ChunkID) {
	u.discarded = append(u.discarded, id)
	u.discarded = u.discarded[max(0, len(u.discarded)-maxDiscarded):]
}

// resized makes a new size durable, unless it extends a file that ends in unsynced data: zeros would
// then stand in for that data after a power cut. A Commit or a reflink corrects the result.
func (u *unsyncedTable) resized(ino proto.InodeID, from, to uint64, level proto.FeatureLevel) {
	f, ok := u.files[ino]
	if extends := to > from && (f.SyncedSize >= from || level < exactSyncLevel); ok && (extends || to < f.SyncedSize) {
		f.SyncedSize = to
		u.files[ino] = f
	}
}

// Unsynced is the view of a state's unsynced data. It is valid as long as the state is locked.
type Unsynced struct{ s *State }

// UnsyncedOf returns that view.
func UnsyncedOf(s *State) Unsynced { return Unsynced{s} }

// Count returns the number of unsynced chunks.
func (u Unsynced) Count() int { return u.s.unsynced.chunks }

// Inodes lists the files with unsynced data or an unsynced rewrite, in no order.
func (u Unsynced) Inodes() []proto.InodeID {
	inodes := slices.Collect(maps.Keys(u.s.unsynced.files))
	for ino := range u.s.unsynced.rewrites {
		if _, listed := u.File(ino); !listed {
			inodes = append(inodes, ino)
		}
	}
	return inodes
}

// File returns a file's unsynced data. Chunks that have left the file may still be listed.
func (u Unsynced) File(ino proto.InodeID) (UnsyncedFile, bool) {
	f, ok := u.s.unsynced.files[ino]
	return f, ok
}

// NeededBy lists the files whose unsynced data must be durable before a command is logged: those that
// it gives a new name, and the source of a reflink that replaces data.
func (u Unsynced) NeededBy(c Command) (files []proto.InodeID) {
	add := func(ino proto.InodeID) {
		if _, ok := u.File(ino); ok {
			files = append(files, ino)
		}
	}
	if deferred, ok := c.(*CopyChunksDeferred); ok {
		c = &deferred.CopyChunks
	}
	switch c := c.(type) {
	case *CopyChunks:
		if to, _ := u.s.Attr(c.To); to.Size > c.ToIndex*u.s.config.ChunkSize {
			add(c.From)
		}
	case *Link:
		add(c.Inode)
	case *Rename:
		moved, _ := u.s.Lookup(c.Parent, c.Name, Cred{})
		add(moved.Inode)
		if c.Exchange {
			other, _ := u.s.Lookup(c.NewParent, c.NewName, Cred{})
			add(other.Inode)
		}
	}
	return files
}

// Discarded reports whether DiscardUnsynced has recently taken a chunk from its file.
func (u Unsynced) Discarded(id proto.ChunkID) bool {
	return slices.Contains(u.s.unsynced.discarded, id)
}

// OldClients reports whether a client that does not report its syncs may be connected.
func (u Unsynced) OldClients() bool { return u.s.unsynced.oldClients }

// Changes reports whether logging a sync would change anything.
func (u Unsynced) Changes(synced SyncedFile) bool {
	f, ok := u.File(synced.Inode)
	after := u.after(f, synced)
	_, rewritten := u.Rewrite(synced.Inode)
	return rewritten || ok && (after.SyncedSize != f.SyncedSize || !slices.Equal(after.Chunks, f.Chunks))
}

// after returns what is left of f after a sync.
func (u Unsynced) after(f UnsyncedFile, synced SyncedFile) UnsyncedFile {
	slot, ok := u.s.trash.inodeOrKept(synced.Inode)
	if !ok {
		return UnsyncedFile{}
	}
	left := UnsyncedFile{SyncedSize: max(f.SyncedSize, min(synced.Size, u.s.size(u.s.inodes.get(slot))))}
	for _, c := range f.Chunks {
		if c.NeverSynced = c.NeverSynced && c.Index*u.s.config.ChunkSize >= synced.Size; c.Change > synced.Change {
			left.Chunks = append(left.Chunks, c)
		}
	}
	return left
}

func (u Unsynced) markSynced(synced SyncedFile) {
	if f, ok := u.File(synced.Inode); ok {
		u.s.unsynced.put(synced.Inode, u.after(f, synced))
	}
}

// add logs a chunk of a file as unsynced, and returns f with it. It may change f.Chunks.
func (f UnsyncedFile) add(c UnsyncedChunk) UnsyncedFile {
	i, found := slices.BinarySearchFunc(f.Chunks, c.Index, func(x UnsyncedChunk, index uint64) int { return cmp.Compare(x.Index, index) })
	switch {
	case !found:
		f.Chunks = slices.Insert(f.Chunks, i, c)
	case f.Chunks[i].Chunk == c.Chunk:
		f.Chunks[i].Change = c.Change
	default:
		f.Chunks[i] = c
	}
	return f
}

// beginCommit precedes the changes of a Commit. The result follows them.
func (u Unsynced) beginCommit(slot uint32, c *Commit) (f UnsyncedFile) {
	t := &u.s.tables
	old, known := u.File(c.Inode)
	if !known && !c.Sync.Unsynced {
		return f
	}
	f = UnsyncedFile{old.SyncedSize, slices.Clone(old.Chunks)}
	if !known {
		f.SyncedSize = t.size(t.inodes.get(slot))
	}
	for i, id := range c.Chunks {
		// A chunk that has become shared since it was written was synced by its snapshot.
		if record := t.chunks.get(id.Slot()); c.Sync.Unsynced && !record.shared() && t.unsynced.chunks < MaxUnsynced {
			version := record.version
			if i < len(c.WrittenAt) && c.WrittenAt[i] != 0 { // it may have aged since
				version = min(version, c.WrittenAt[i])
			}
			f = f.add(UnsyncedChunk{id, record.index(), proto.Version(version), t.change(slot) + 1, !record.committed()})
		}
	}
	return f
}

func (u Unsynced) endCommit(f UnsyncedFile, c *Commit) (freed []Chunk) {
	if freed = u.committedToRewrite(c); len(f.Chunks) == 0 {
		return freed
	}
	synced := SyncedFile{c.Inode, c.Sync.Size, c.Sync.Change}
	switch {
	case !c.Sync.Tracked || u.OldClients() || u.Count() >= MaxUnsynced:
		synced = SyncedFile{Inode: c.Inode, Size: math.MaxUint64}
	case !c.Sync.FollowsSync: // chunks may have been added within that size since
		f.SyncedSize, synced = max(f.SyncedSize, c.Sync.Size), SyncedFile{Inode: c.Inode}
	}
	u.s.unsynced.put(c.Inode, u.after(f, synced))
	return freed
}

// syncedSize returns the size that a power cut must leave a file.
func syncedSize(t *tables, slot uint32) uint64 {
	if f, ok := t.unsynced.files[t.inodeID(slot)]; ok {
		return f.SyncedSize
	}
	return t.size(t.inodes.get(slot))
}

// reflinked follows CopyChunks, before which the copy had syncedSize. The source's unsynced chunks are
// unsynced in the copy too. Below exactSyncLevel, they only make its rename wait.
func (u Unsynced) reflinked(c *CopyChunks, to uint32, syncedSize uint64) {
	source, ok := u.File(c.From)
	if !ok {
		return
	}
	exact := u.s.level >= exactSyncLevel
	if !exact {
		u.markSynced(SyncedFile{Inode: c.From, Size: math.MaxUint64})
		syncedSize = u.s.size(u.s.inodes.get(to))
	}
	if u.OldClients() {
		syncedSize = u.s.size(u.s.inodes.get(to))
	}
	old, _ := u.File(c.To)
	f := UnsyncedFile{syncedSize, slices.Clone(old.Chunks)}
	for _, x := range source.Chunks {
		if x.Index >= c.FromIndex && x.Index-c.FromIndex < c.Count && u.Count() < MaxUnsynced {
			x.Index, x.Change, x.NeverSynced = x.Index-c.FromIndex+c.ToIndex, u.s.change(to), x.NeverSynced && exact
			f = f.add(x)
		}
	}
	u.s.unsynced.put(c.To, f)
}

// cloned follows TakeClone. A clone is durable, but lacks whatever writes its original has lost.
func (u Unsynced) cloned(ino proto.InodeID, index uint64, original, clone proto.ChunkID) {
	f, _ := u.File(ino)
	i := slices.IndexFunc(f.Chunks, func(x UnsyncedChunk) bool { return x.Index == index && x.Chunk == original })
	if i >= 0 && u.s.level >= exactSyncLevel {
		f.Chunks = slices.Clone(f.Chunks)
		f.Chunks[i].Chunk, f.Chunks[i].NeverSynced = clone, false
		u.s.unsynced.put(ino, f)
	}
}

// MarkSynced logs syncs, and frees the old content of rewritten files. It passes over files that have
// neither that nor unsynced data.
type MarkSynced struct {
	Files []SyncedFile
	// Background says that no client relies on the syncs. One that a rewrite has overtaken is then
	// ignored, so that the old content stays. It needs RewriteLevel.
	Background bool
}

func (c *MarkSynced) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *MarkSynced) Op() Op {
	if c.Background {
		return OpMarkSyncedBackground
	}
	return OpMarkSynced
}

func (c *MarkSynced) fields(f codec) codec {
	f = f.impliedBy(OpMarkSyncedBackground, &c.Background)
	return listOf(f, &c.Files, 24, func(f codec, v *SyncedFile) codec { return f.inode(&v.Inode).u64(&v.Size).u64(&v.Change) })
}

func (c *MarkSynced) apply(s *State) (r Result) {
	u := UnsyncedOf(s)
	for _, f := range c.Files {
		w, rewritten := u.Rewrite(f.Inode)
		_, written := u.File(f.Inode)
		if c.Background && rewritten && (f.Change < w.Change || written && f.Change == w.Change) {
			continue
		}
		WritesOf(s).note(f.Inode.Slot())
		u.markSynced(f)
		r.Freed = rewriter{&s.tables}.endRewrite(f.Inode, r.Freed)
	}
	return r
}

// SetOldClients logs whether a client that does not report its syncs may be connected.
type SetOldClients struct{ Present bool }

func (*SetOldClients) Op() Op                     { return OpSetOldClients }
func (c *SetOldClients) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *SetOldClients) fields(f codec) codec     { return f.flag(&c.Present) }

func (c *SetOldClients) apply(s *State) Result {
	if s.unsynced.oldClients = c.Present; c.Present {
		for ino := range s.unsynced.files { // the order does not matter
			UnsyncedOf(s).markSynced(SyncedFile{Inode: ino, Size: math.MaxUint64})
		}
		return Result{Freed: rewriter{&s.tables}.endAllRewrites()}
	}
	return Result{}
}

// DiscardUnsynced removes from a file what a power cut has taken. The file then ends before its first
// unsynced byte in a chunk that is missing or has aged. A missing chunk within the synced size
// becomes a hole again. The file may be in the trash. Result.Inode is 0 unless it has changed.
type DiscardUnsynced struct {
	Inode   proto.InodeID
	Missing []proto.ChunkID // no chunkserver has them; those that may have been synced are passed over
	Now     Time
}

func (*DiscardUnsynced) Op() Op                     { return OpDiscardUnsynced }
func (c *DiscardUnsynced) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *DiscardUnsynced) fields(f codec) codec {
	return f.inode(&c.Inode).chunks(&c.Missing).time(&c.Now)
}

func (c *DiscardUnsynced) apply(s *State) (r Result) {
	slot, kind := s.asRegularFile(s.trash.inodeOrKept(c.Inode))
	f, known := s.unsynced.files[c.Inode]
	if kind != proto.OK || !known {
		return Result{Kind: kind}
	}
	size, chunkSize := s.size(s.inodes.get(slot)), s.config.ChunkSize
	end, left := size, UnsyncedFile{SyncedSize: f.SyncedSize}
	var holes []uint64
	for _, x := range f.Chunks {
		place := s.chunkAt(s.inodes.get(slot).content, x.Index)
		if place == 0 {
			continue
		}
		switch now := s.chunkInfo(place); {
		case now.ID != x.Chunk:
			continue
		case x.NeverSynced && slices.Contains(c.Missing, x.Chunk):
			holes = append(holes, x.Index)
		case now.Version.Age() <= x.Version.Age():
			left.Chunks = append(left.Chunks, x)
			continue
		}
		if (x.Index+1)*chunkSize > f.SyncedSize && !s.isGrowing(slot) { // else syncs have bypassed the master
			end = min(end, max(f.SyncedSize, x.Index*chunkSize))
		}
	}
	if s.unsynced.put(c.Inode, left); end == size && len(holes) == 0 {
		return r
	}
	e := s.open(slot)
	if s.trash.isKept(slot) { // so that the trash counts its new size
		e.setKept(false)
		defer e.setKept(true)
	}
	for _, x := range f.Chunks {
		if x.Index*chunkSize >= end || slices.Contains(holes, x.Index) {
			s.unsynced.discard(x.Chunk)
		}
	}
	if end < size {
		r.Freed = e.truncate(end)
	}
	for _, index := range holes {
		r.Freed = append(r.Freed, e.punchChunk(index)...)
	}
	e.modified(c.Now)
	if s.level >= exactSyncLevel {
		e.countChange() // a second time, because Unchanged overlooks one recovery
		s.putInSet(&s.recovered, slot, true)
	}
	r.Inode = c.Inode
	return r
}

// punchChunk turns one chunk of a file into a hole.
func (e editor) punchChunk(index uint64) (freed []Chunk) {
	hole := &Fallocate{Offset: index * e.t.config.ChunkSize, Length: e.t.config.ChunkSize}
	blocks := e.beginBlockChange(true, hole.Blocks())
	freed = e.punchChunks(index, index+1)
	blocks.fallocated(hole, index, index+1)
	return freed
}

// unsyncedRecord is a record of sectionUnsynced.
type unsyncedRecord struct {
	inode      proto.InodeID
	syncedSize uint64
	UnsyncedChunk
}

func (f codec) unsyncedRecord(v *unsyncedRecord) codec {
	return f.inode(&v.inode).u64(&v.syncedSize).chunk(&v.Chunk).u64(&v.Index).version(&v.Version).u64(&v.Change).flag(&v.NeverSynced)
}

func (w *checkpointWriter) unsynced(u *unsyncedTable) {
	w.begin(sectionUnsynced)
	for _, ino := range slices.Sorted(maps.Keys(u.files)) {
		for _, c := range u.files[ino].Chunks {
			w.put = writing(w.put).unsyncedRecord(&unsyncedRecord{ino, u.files[ino].SyncedSize, c}).data
			w.next()
		}
	}
	w.begin(sectionDiscarded)
	for _, id := range u.discarded {
		w.u64(uint64(id))
		w.next()
	}
	if w.begin(sectionOldClients); u.oldClients {
		w.flag(true)
	}
}

func (l *loader) loadUnsynced() {
	u := &l.unsynced
	var last unsyncedRecord
	l.each(sectionUnsynced, func() {
		r := loadValue(l, codec.unsyncedRecord)
		ordered := r.inode > last.inode || r.inode == last.inode && r.Index > last.Index && r.syncedSize == last.syncedSize
		_, kind := l.asRegularFile(l.trash.inodeOrKept(r.inode))
		l.check(ordered && kind == proto.OK && r.Index <= l.config.LastChunk(), "an unsynced chunk out of order or range")
		u.put(r.inode, UnsyncedFile{r.syncedSize, append(u.files[r.inode].Chunks, r.UnsyncedChunk)})
		last = r
	})
	l.each(sectionDiscarded, func() {
		u.discarded = append(u.discarded, proto.ChunkID(l.u64()))
		l.check(len(u.discarded) <= maxDiscarded, "too many discarded chunks")
	})
	l.each(sectionOldClients, func() {
		present := l.flag()
		l.check(present && !u.oldClients, "the flag for old clients is repeated or not set")
		u.oldClients = present
	})
}
