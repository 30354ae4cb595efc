package datarpc

import (
	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// blockMap is a file's block map before a mutation. If it is known, the reply needs only a patch.
type blockMap struct {
	known  bool
	set    blockset.Set
	change uint64
}

func (m *Master) cachedBlocks(ino proto.InodeID) blockMap {
	attr, ok := m.Cache.Attr(ino)
	if !ok || !fstypes.HasBlockMap(&attr) {
		return blockMap{}
	}
	set, known := fstypes.CountedBlocks(&attr)
	return blockMap{known, set, attr.Change}
}

// patch completes the attributes after the mutation. If anything else has changed the map, it stays
// unknown, and the next reply brings all of it.
func (b blockMap) patch(attr *fstypes.Attr, p *pb.BlockMapPatch) {
	part, ok := blockset.Decode(p.GetBlocks())
	if !ok || !b.known || attr.Change != b.change+1 {
		return
	}
	if set := b.set.Patched(blockset.Run{Start: p.Start, End: p.End}, part).Bounded(); set.Blocks() == attr.Blocks {
		fstypes.SetBlockMap(attr, set, true)
	}
}
