package state

import (
	"cmp"
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// The chunks of a dead writer are fenced by raising their versions, which needs a chunkserver. From
// feature level 13, a snapshot does not wait for one that is down. The chunk is logged as unfenced
// instead, so that every later leader hides it until its replicas agree. The record ends with the
// chunk's version.
//
// A file under construction that ends in such a chunk has its last committed length in the snapshot,
// which remembers it as short. The live file stays under construction.
//
// The sections of a checkpoint:
//
//	74 unfenced     in order of chunk ids: u64 chunk, u64 version, u64 inode
//	75 short files  in order of snapshots: u32 snapshot, u32 count, list of u64 inodes
const (
	OpMarkUnfenced Op = 180

	sectionUnfenced   uint8 = 74
	sectionShortFiles uint8 = 75
)

const (
	// MaxUnfenced bounds the chunks that are logged as unfenced.
	MaxUnfenced = 1 << 18
	// MaxShortFiles bounds the short files that one snapshot lists.
	MaxShortFiles = 256
)

// UnfencedChunk is a chunk whose replicas may differ in bytes that were never acknowledged.
type UnfencedChunk struct {
	Chunk   proto.ChunkID
	Version proto.Version
	Inode   proto.InodeID // the file that was being written
}

// ShortFiles are the files of a snapshot that may lack synced appends.
type ShortFiles struct {
	Count  uint32
	Inodes []proto.InodeID // the first of them, by their ids in the live tree
}

// MarkUnfenced records chunks as unfenced. It passes over those that no longer have the version.
// NoSpace: there are too many.
type MarkUnfenced struct{ Chunks []UnfencedChunk }

func (*MarkUnfenced) Op() Op                     { return OpMarkUnfenced }
func (c *MarkUnfenced) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *MarkUnfenced) fields(f codec) codec     { return listOf(f, &c.Chunks, 24, codec.unfenced) }

func (f codec) unfenced(v *UnfencedChunk) codec {
	return f.chunk(&v.Chunk).version(&v.Version).inode(&v.Inode)
}

func (c *MarkUnfenced) apply(s *State) Result {
	list := s.stillUnfenced(slices.Concat(s.unfenced, c.Chunks))
	slices.SortStableFunc(list, func(a, b UnfencedChunk) int { return cmp.Compare(a.Chunk, b.Chunk) })
	list = slices.CompactFunc(list, func(a, b UnfencedChunk) bool { return a.Chunk == b.Chunk })
	if len(list) > MaxUnfenced {
		return Result{Kind: proto.NoSpace}
	}
	s.unfenced = list
	return Result{}
}

// stillUnfenced filters a list in place.
func (t *tables) stillUnfenced(list []UnfencedChunk) []UnfencedChunk {
	return slices.DeleteFunc(list, func(u UnfencedChunk) bool {
		slot, kind := t.codable(u.Chunk)
		return kind != proto.OK || proto.Version(t.chunks.get(slot).version) != u.Version
	})
}

// Unfenced lists the chunks that are logged as unfenced.
func (s *State) Unfenced() []UnfencedChunk { return s.stillUnfenced(slices.Clone(s.unfenced)) }

// IsUnfenced reports whether Unfenced lists a chunk.
func (s *State) IsUnfenced(c Chunk) bool {
	i, found := slices.BinarySearchFunc(s.unfenced, c.ID, func(u UnfencedChunk, id proto.ChunkID) int { return cmp.Compare(u.Chunk, id) })
	return found && s.unfenced[i].Version == c.Version
}

// shortFiles returns the files under construction in a volume, or nil if there are none. ok is false
// if a snapshot has to wait for the length of one.
func (s *State) shortFiles(volume uint32) (short *ShortFiles, ok bool) {
	files := s.GrowingIn(volume)
	for _, ino := range files {
		if last, _ := s.Growing(ino); last.Committed && !s.IsUnfenced(last) {
			return nil, false
		}
	}
	if len(files) == 0 {
		return nil, true
	}
	return &ShortFiles{uint32(len(files)), slices.Clone(files[:min(len(files), MaxShortFiles)])}, true
}

func (f codec) shortFiles(v *ShortFiles) codec { return f.u32(&v.Count).inodes(&v.Inodes) }

func (w *checkpointWriter) unfenced(t *tables) {
	w.begin(sectionUnfenced)
	for i := range t.unfenced {
		w.put = writing(w.put).unfenced(&t.unfenced[i]).data
		w.next()
	}
	w.shortFiles(t)
}

func (l *loader) loadUnfenced() {
	l.each(sectionUnfenced, func() {
		u, n := loadValue(l, codec.unfenced), len(l.unfenced)
		l.check(n < MaxUnfenced && (n == 0 || l.unfenced[n-1].Chunk < u.Chunk), "an unfenced chunk out of order or range")
		l.unfenced = append(l.unfenced, u)
	})
	l.each(sectionShortFiles, func() {
		id, short := l.snapshotID(), loadValue(l, codec.shortFiles)
		l.inOrder(uint32(id), false)
		info := l.snapshots.get(id)
		ok := info != nil && short.Count > 0 && len(short.Inodes) == int(min(short.Count, MaxShortFiles))
		if l.check(ok, "the short files of a snapshot out of range"); l.err == nil {
			info.Short = &short
		}
	})
}
