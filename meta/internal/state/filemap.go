package state

import "github.com/distrifs/distrifs/proto"

// A file's chunks hang on inode.content: none (0), one (the chunk's slot), or more
// (nodeBit and the slot of a fileMap, whose trie orders them by index). So holes
// cost nothing, wherever the chunks are.
type fileMap struct {
	root      uint32
	count     uint32 // of chunks, at least 2
	committed uint32 // of them
}

func (m *fileMap) freeLink() *uint32 { return &m.root }

// indexShift moves an index to where the lowest digits of its key fill whole trie nodes.
const indexShift = 15

// chunkKeys are the keys of chunks in a file's trie.
type chunkKeys tables

func (k *chunkKeys) key(slot uint32) uint64 { return k.chunks.get(slot).index() << indexShift }

func (t *tables) chunkTrie() trie { return trie{&t.arenas[fileMapArena], (*chunkKeys)(t)} }

// committedCount is how many chunks of a file are committed.
func (t *tables) committedCount(content uint32) uint32 {
	switch {
	case content == 0:
		return 0
	case content&nodeBit == 0:
		return t.oneIfCommitted(content)
	default:
		return t.maps.get(content &^ nodeBit).committed
	}
}

func (t *tables) oneIfCommitted(chunk uint32) uint32 {
	if t.chunks.get(chunk).committed() {
		return 1
	}
	return 0
}

// setCommitted makes one of the file's assigned chunks part of it.
func (e editor) setCommitted(chunk uint32) {
	e.meter()
	e.t.chunks.mut(chunk).word |= chunkCommitted
	e.t.setAssigned(chunk, false)
	if content := e.t.inodes.get(e.slot).content; content&nodeBit != 0 {
		e.t.maps.mut(content&^nodeBit).committed++
	}
}

// chunkFrom finds the first chunk at or behind an index; 0: none.
func (t *tables) chunkFrom(content uint32, index uint64) uint32 {
	if content&nodeBit != 0 {
		slot, _ := t.chunkTrie().ceil(t.maps.get(content&^nodeBit).root, index<<indexShift)
		return slot
	}
	if content != 0 && t.chunks.get(content).index() >= index {
		return content
	}
	return 0
}

// chunkAt finds the chunk at an index; 0: a hole.
func (t *tables) chunkAt(content uint32, index uint64) uint32 {
	if slot := t.chunkFrom(content, index); slot != 0 && t.chunks.get(slot).index() == index {
		return slot
	}
	return 0
}

// noteSharing accompanies the attaching or detaching of a chunk, which a snapshot may have too.
func (e editor) noteSharing(chunk uint32) {
	if e.t.chunks.get(chunk).reference() {
		retention{e.t}.noteChange(e.slot, true)
	}
}

// attach hangs a chunk on a file that has none at its index.
func (e editor) attach(chunk uint32, index uint64) {
	n := e.record()
	e.noteSharing(chunk)
	switch {
	case n.content == 0:
		n.content = chunk
	case n.content&nodeBit == 0:
		only := n.content
		m := e.t.maps.alloc()
		n.content = m | nodeBit
		root := e.t.chunkTrie().insert(only, index<<indexShift, chunk)
		*e.t.maps.mut(m) = fileMap{root: root, count: 2, committed: e.t.oneIfCommitted(only) + e.t.oneIfCommitted(chunk)}
	default:
		m := e.t.maps.mut(n.content &^ nodeBit)
		m.root = e.t.chunkTrie().insert(m.root, index<<indexShift, chunk)
		m.count++
		e.countHuge(m.count-1, m.count)
		m.committed += e.t.oneIfCommitted(chunk)
	}
}

// detach takes the chunk at an index off its file, before it is freed.
func (e editor) detach(index uint64) {
	n := e.record()
	e.noteSharing(e.t.chunkAt(n.content, index))
	if index == 0 && e.t.isGrowing(e.slot) && e.t.size(n) == 0 { // the announced chunk
		e.t.setGrowing(e.slot, false)
	}
	if n.content&nodeBit == 0 {
		n.content = 0
		return
	}
	slot := n.content &^ nodeBit
	chunk := e.t.chunkAt(n.content, index)
	m := e.t.maps.mut(slot)
	m.committed -= e.t.oneIfCommitted(chunk)
	m.root, _ = e.t.chunkTrie().remove(m.root, index<<indexShift)
	e.countHuge(m.count, m.count-1)
	if m.count--; m.count == 1 {
		n.content = m.root
		e.t.maps.release(slot)
	}
}

// truncateChunks frees the chunks at and behind an index and appends them to freed.
func (e editor) truncateChunks(from uint64, freed []Chunk) []Chunk {
	if content := e.t.inodes.get(e.slot).content; from == 0 && content&nodeBit != 0 {
		slot := content &^ nodeBit
		e.record().content = 0
		e.countHuge(e.t.maps.get(slot).count, 0)
		e.t.chunkTrie().clear(e.t.maps.get(slot).root, func(chunk uint32) {
			e.noteSharing(chunk)
			freed = e.t.freeChunk(chunk, freed)
		})
		e.t.maps.release(slot)
		return freed
	}
	for {
		chunk := e.t.chunkFrom(e.t.inodes.get(e.slot).content, from)
		if chunk == 0 {
			return freed
		}
		e.detach(e.t.chunks.get(chunk).index())
		freed = e.t.freeChunk(chunk, freed)
	}
}

// FirstChunk describes the chunk at index 0 of a file, if there is one. The room of c.Chain is used again.
func (s *State) FirstChunk(ino proto.InodeID, c *Chunk) bool {
	slot, kind := s.readableFile(ino)
	if kind != proto.OK {
		return false
	}
	chunk := s.chunkAt(s.inodes.get(slot).content, 0)
	if chunk == 0 {
		return false
	}
	s.describe(chunk, c)
	c.Inode = ino
	return c.Committed || !ino.InSnapshot()
}

// FileChunks calls fn for the chunks at first <= index < first+count, in order, until
// it answers false; holes are left out. Stale, IsDir, Invalid (no regular file).
func (s *State) FileChunks(ino proto.InodeID, first uint64, count int, fn func(Chunk) bool) proto.Kind {
	slot, kind := s.readableFile(ino)
	if kind != proto.OK {
		return kind
	}
	content := s.inodes.get(slot).content
	last := s.config.LastChunk()
	for index := first; index <= last; index++ {
		chunk := s.chunkFrom(content, index)
		if chunk == 0 {
			return proto.OK
		}
		index = s.chunks.get(chunk).index()
		if index-first >= uint64(max(count, 0)) {
			return proto.OK
		}
		c := s.chunkInfo(chunk)
		if c.Inode = ino; (c.Committed || !ino.InSnapshot()) && !fn(c) {
			return proto.OK
		}
	}
	return proto.OK
}
