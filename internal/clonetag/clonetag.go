package clonetag

import (
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Tag says what a chunk was cloned for. It never changes. The zero value is no tag.
type Tag struct {
	Inode proto.InodeID
	Index uint64 // of the chunk in that file
	// Serial rises with each clone in the cluster. Unlike the chunk's id, it survives a restore.
	Serial uint64
}

// FromWire returns the zero value for nil.
func FromWire(t *pb.CloneTag) Tag {
	return Tag{proto.InodeID(t.GetInode()), t.GetIndex(), t.GetSerial()}
}

// Wire returns nil for the zero value.
func (t Tag) Wire() *pb.CloneTag {
	if t.IsZero() {
		return nil
	}
	return &pb.CloneTag{Inode: uint64(t.Inode), Index: t.Index, Serial: t.Serial}
}

// IsZero reports whether this is no tag.
func (t Tag) IsZero() bool { return t.Serial == 0 }
