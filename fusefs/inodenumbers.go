package fusefs

import (
	"context"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// A file has another id in each snapshot, or cp and diff would take its versions for one file. A
// mount of a single snapshot has only one version, and so shows the numbers of the live tree.
// Incremental backups rely on them to recognize a file.

// showsLive reports whether an inode gets the number that it has in the live tree.
func (s *fileSystem) showsLive(ino proto.InodeID) bool {
	return s.liveNumbers && ino.Snapshot() == s.root.Snapshot()
}

// number returns st_ino. The slot of an inode is unique among those that exist, but is reused.
func (s *fileSystem) number(ino proto.InodeID, liveGeneration uint32) uint64 {
	if s.showsLive(ino) {
		ino = proto.InodeID(proto.MakeID(ino.FileNumber(), liveGeneration))
	}
	if s.inode32 {
		return uint64(ino.Slot())
	}
	return uint64(ino)
}

// liveGenerations returns what number needs for the entries of a reply, which may begin with the
// dots. It is nil where ids suffice.
func (s *fileSystem) liveGenerations(ctx context.Context, h *dirHandle, entries []client.DirEntry, dots bool) (map[proto.InodeID]uint32, error) {
	if !s.showsLive(h.ino) || s.inode32 {
		return nil, nil
	}
	if dots {
		entries = append([]client.DirEntry{{Inode: h.ino}, {Inode: s.parent(h)}}, entries...)
	}
	generations := make(map[proto.InodeID]uint32, len(entries))
	for _, e := range entries {
		if e.Attr == nil {
			attr, err := s.backend.GetAttr(ctx, e.Inode)
			if err != nil {
				return nil, err
			}
			e.Attr = &attr
		}
		generations[e.Inode] = e.Attr.LiveGeneration
	}
	return generations, nil
}
