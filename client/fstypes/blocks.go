package fstypes

import "github.com/distrifs/distrifs/internal/blockset"

// blockMap describes a file for which the master stores a block map. It is immutable.
type blockMap struct {
	chunkBlocks uint64
	set         blockset.Set
	known       bool // set is valid; the master sends it only with an exclusive lease
}

// SetBlocks sets the block counts: chunkBlocks with every chunk counted whole, and used according
// to the file's block map, or 0 if it has none.
func SetBlocks(a *Attr, chunkBlocks, used uint64) {
	if a.Blocks, a.blockMap = chunkBlocks, nil; used != 0 {
		a.Blocks, a.blockMap = used, &blockMap{chunkBlocks: chunkBlocks}
	}
}

// ChunkBlocks returns st_blocks with every chunk counted whole. Unlike Attr.Blocks, it tells how
// many chunks a file has.
func ChunkBlocks(a *Attr) uint64 {
	if a.blockMap != nil {
		return a.blockMap.chunkBlocks
	}
	return a.Blocks
}

// HasBlockMap reports whether the master stores a block map for the file.
func HasBlockMap(a *Attr) bool { return a.blockMap != nil }

// SetBlockMap records the contents of the file's block map, if it has one. With known false it
// forgets them.
func SetBlockMap(a *Attr, set blockset.Set, known bool) {
	if m := a.blockMap; m != nil {
		a.blockMap = &blockMap{m.chunkBlocks, set, known}
	}
}

// InheritBlockMap completes attributes that came without the contents of their block map from
// earlier ones of the same state of the file.
func InheritBlockMap(a, old *Attr) {
	if a.blockMap != nil && !a.blockMap.known && old.blockMap != nil && a.Change == old.Change && a.Blocks == old.Blocks {
		a.blockMap = old.blockMap
	}
}

// CountedBlocks returns the blocks that count for a file, if they are known. The attributes must not
// include dirty data, and the set must not be modified.
func CountedBlocks(a *Attr) (set blockset.Set, known bool) {
	if m := a.blockMap; m != nil {
		return m.set, m.known
	}
	if r, ok := blockset.Implied(a.Size, a.Blocks); ok {
		return blockset.Of(r), true
	}
	return nil, false
}

// Counts reports whether CountedBlocks is known to contain a run. It does not allocate.
func Counts(a *Attr, r blockset.Run) bool {
	if m := a.blockMap; m != nil {
		return m.set.Contains(r)
	}
	all, ok := blockset.Implied(a.Size, a.Blocks)
	return ok && r.End <= all.End
}
