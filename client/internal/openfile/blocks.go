package openfile

import (
	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/internal/blockset"
)

// noteBlocks records a write for the next commit. Blocks that count already can be left out only
// under a lease; without one, another client may have freed them. i.mu and the writing token are
// held.
func (i *Inode) noteBlocks(off, end int64) {
	r := blockset.Covering(uint64(off), uint64(end))
	if !i.writesLeased || !fstypes.Counts(&i.attr, r) {
		i.written = i.written.Add(r).Bounded()
	}
}

// markBlocksCommitted needs i.mu.
func (i *Inode) markBlocksCommitted(p *plan) {
	if len(p.Written) > 0 {
		i.written = i.written.Minus(p.Written).Bounded()
		i.broadcast()
	}
}

// forgetBlocks takes back noteBlocks for extents that were not stored. i.mu is held.
func (st *stream) forgetBlocks(lost []*extent) {
	var blocks blockset.Set
	for _, e := range lost {
		if e.buf != nil {
			blocks = blocks.Add(blockset.Within(uint64(st.base()+e.off), uint64(st.base()+e.end())))
		}
	}
	st.ino.written = st.ino.written.Minus(blocks).Bounded()
}

// blocksAfterCommit returns st_blocks of a file with these attributes once its dirty data is
// committed. It is an upper bound while the file's block map is unknown. i.mu is held.
func (i *Inode) blocksAfterCommit(attr *fstypes.Attr) uint64 {
	if len(i.written) == 0 {
		return attr.Blocks
	}
	counted, known := fstypes.CountedBlocks(attr)
	added := i.written.CountMinus(counted) * blockset.Units
	switch {
	case known && len(counted) == 0: // attr.Blocks may be the minimum of one block
		return added
	case known:
		return attr.Blocks + added
	case fstypes.HasBlockMap(attr):
		return max(attr.Blocks, min(attr.Blocks+added, commit.Blocks(max(int64(attr.Size), i.end))))
	}
	return attr.Blocks + min(added, i.dirtyChunkBlocks(int64(attr.Size)))
}

// dirtyChunkBlocks returns what the next commit adds to st_blocks of a file with this committed
// size, if chunks count whole. i.mu is held.
func (i *Inode) dirtyChunkBlocks(size int64) (blocks uint64) {
	for _, st := range i.streams {
		counted := uint64(0)
		if cached, _ := i.Chunks.Get(i.id, st.index); st.loc.Committed || cached.Committed {
			counted = commit.Blocks(min(size-st.base(), i.chunkSize))
		} else if !st.isDirty() {
			continue
		}
		blocks += commit.Blocks(min(max(size, i.end)-st.base(), i.chunkSize)) - counted
	}
	return blocks
}
