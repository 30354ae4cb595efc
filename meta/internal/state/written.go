package state

import (
	"maps"
	"slices"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/proto"
)

// Overwrites raise no version, so a chunkserver's disk that has gone back to a recent image looks
// current. From feature level 17 the state therefore records which files were written at which log
// index. The record may name too many files, but never too few.
//
// The sections of a checkpoint:
//
//	118 recent writes  oldest first: u64 log index, u32 first inode slot, u32 last inode slot
//	119 older writes   in order of groups: u32 group of 256 inode slots, u64 last log index
const (
	sectionRecentWrites uint8 = 118
	sectionOlderWrites  uint8 = 119

	// WrittenLevel is the feature level from which written files are recorded.
	WrittenLevel = proto.FeatureLevel17

	maxRecentWrites = 1 << 13
	writtenGroup    = 256 // slots
	// maxGuessedSlots is the widest footprint that is taken at its word. That of a busy client covers
	// every file, and the recovery from a power cut must not cost that much.
	maxGuessedSlots = 1 << 16
)

type recentWrite struct {
	index uint64
	files footprint.Range
}

func (f codec) recentWrite(v *recentWrite) codec {
	return f.u64(&v.index).u32(&v.files.First).u32(&v.files.Last)
}

type writtenTable struct {
	recent []recentWrite     // oldest first; elements are appended, never overwritten
	older  map[uint32]uint64 // by group
}

func (w writtenTable) freeze() writtenTable { return writtenTable{w.recent, maps.Clone(w.older)} }

// Writes is the view of which files were written when. It is valid as long as the state is locked.
type Writes struct{ t *tables }

// WritesOf returns that view.
func WritesOf(s *State) Writes { return Writes{&s.tables} }

// note records that a file's replicas have got data, or have made it durable.
func (v Writes) note(slot uint32) { v.noteAll(footprint.Range{First: slot, Last: slot}) }

func (v Writes) noteAll(files ...footprint.Range) {
	t := v.t
	if t.level < WrittenLevel {
		return
	}
	w := &t.written
	for _, r := range files {
		if r.Last = min(r.Last, t.inodes.length-1); r.First > r.Last {
			continue
		}
		if len(w.recent) == maxRecentWrites {
			w.age(maxRecentWrites / 2)
		}
		w.recent = append(w.recent, recentWrite{t.applied, r})
	}
}

// age keeps only the groups of the oldest recent writes.
func (w *writtenTable) age(count int) {
	if w.older == nil {
		w.older = map[uint32]uint64{}
	}
	for _, x := range w.recent[:count] {
		for group := x.files.First / writtenGroup; group <= x.files.Last/writtenGroup; group++ {
			w.older[group] = x.index
		}
	}
	w.recent = w.recent[count:]
}

// noteExpired records the writes that a session which is about to expire may not have committed.
func (v Writes) noteExpired(c *ExpireSession) {
	if v.t.level < WrittenLevel {
		return
	}
	files := footprint.SetOf(c.Inodes)
	if c.Incomplete {
		files = footprint.Merge(slices.Concat(files, v.Guess(c.Session)))
	}
	v.noteAll(files...)
}

// Guess returns the files that a session whose leases are unknown may have been writing. If
// its footprint is too wide to tell, those are the files with the latest commits: a writer commits
// every few seconds.
func (v Writes) Guess(id proto.SessionID) footprint.Set {
	s := v.t
	held, slots := s.footprints[id][footprint.Written], uint64(0)
	for _, r := range held {
		slots += uint64(max(min(r.Last, s.inodes.length-1)+1, r.First) - r.First)
	}
	if slots <= maxGuessedSlots {
		return held
	}
	latest := make([]footprint.Range, len(s.written.recent))
	for i, x := range s.written.recent {
		latest[i] = x.files
	}
	return footprint.Merge(latest)
}

// Since returns the files that the log shows to have been written after an index, and those
// under construction, which are written without it.
func (v Writes) Since(index uint64) footprint.Set {
	s := v.t
	var files []footprint.Range
	for _, x := range s.written.recent {
		if x.index > index {
			files = append(files, x.files)
		}
	}
	for group, last := range s.written.older {
		if last > index {
			files = append(files, footprint.Range{First: group * writtenGroup, Last: group*writtenGroup + writtenGroup - 1})
		}
	}
	s.inodeTrie().walk(s.growing, 0, func(slot uint32) bool {
		files = append(files, footprint.Range{First: slot, Last: slot})
		return true
	})
	return footprint.Merge(files)
}

// InodeSlots is above the slot of every inode.
func (v Writes) InodeSlots() uint32 { return v.t.inodes.length }

// ChunksOn returns, in order, the chunks that a chunkserver should have of the file in an inode slot
// below InodeSlots, also in the trash or a snapshot, and how many chunks it has looked at.
func (v Writes) ChunksOn(node proto.NodeID, file uint32) (ids []proto.ChunkID, visited int) {
	s := v.t
	var chain []proto.NodeID
	add := func(slot uint32) {
		visited++
		if chain = s.appendChain(chain[:0], s.chunks.get(slot)); slices.Contains(chain, node) {
			ids = append(ids, s.chunkID(slot))
		}
	}
	addFile := func(file uint32) {
		if file == 0 || s.inodes.get(file).kind() != typeFile {
			return
		}
		content := s.inodes.get(file).content
		for at := s.chunkFrom(content, 0); at != 0; at = s.chunkFrom(content, s.chunks.get(at).index()+1) {
			c := s.chunks.get(at)
			if !c.reference() {
				add(at)
				continue
			}
			if add(c.target()); c.clone() != 0 {
				add(c.clone())
			}
		}
	}
	addFile(file)
	s.snapshots.eachVersion(file, 0, func(_ uint32, old *version) bool {
		addFile(old.copy)
		return true
	})
	slices.Sort(ids)
	return slices.Compact(ids), visited
}

func (w *checkpointWriter) writtenFiles(t *writtenTable) {
	w.begin(sectionRecentWrites)
	for i := range t.recent {
		w.put = writing(w.put).recentWrite(&t.recent[i]).data
		w.next()
	}
	w.begin(sectionOlderWrites)
	for _, group := range slices.Sorted(maps.Keys(t.older)) {
		w.u32(group)
		w.u64(t.older[group])
		w.next()
	}
}

func (l *loader) loadWritten() {
	l.each(sectionRecentWrites, func() {
		x := loadValue(l, codec.recentWrite)
		l.check(len(l.written.recent) < maxRecentWrites && x.files.First <= x.files.Last && x.files.Last < l.inodes.length,
			"a recent write out of range")
		l.written.recent = append(l.written.recent, x)
	})
	next := uint32(0)
	l.written.older = map[uint32]uint64{}
	l.each(sectionOlderWrites, func() {
		group, index := l.u32(), l.u64()
		l.check(group >= next && group <= (l.inodes.length-1)/writtenGroup, "an older write out of order or range")
		l.written.older[group], next = index, group+1
	})
}
