package chunkfile

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/distrifs/distrifs/internal/clonetag"
	"github.com/distrifs/distrifs/proto"
)

// From feature level 12, a file of format 1 may have the flag "tagged", which it then keeps. These
// bytes of its footer page then hold the tag of a clone (package clonetag):
//
//	64   8   inode
//	72   8   index of the chunk in that file
//	80   8   serial number
//	88   4   CRC-32C of bytes 64 to 87
//
// The flag is durable before the tag is written. A tag with a wrong CRC counts as none, because
// only a restore needs it and the data is still good.
const TagSize = 28

// TagAt returns the offset of the tag.
func (l Layout) TagAt() int64 { return l.FooterAt() + FooterUsed }

// EncodeTag returns the TagSize bytes of a tag.
func EncodeTag(t clonetag.Tag) []byte {
	le := binary.LittleEndian
	p := le.AppendUint64(le.AppendUint64(le.AppendUint64(nil, uint64(t.Inode)), t.Index), t.Serial)
	return le.AppendUint32(p, crc32.Checksum(p, Castagnoli))
}

// DecodeTag parses TagSize bytes.
func DecodeTag(p []byte) clonetag.Tag {
	le := binary.LittleEndian
	if le.Uint32(p[24:]) != crc32.Checksum(p[:24], Castagnoli) {
		return clonetag.Tag{}
	}
	return clonetag.Tag{Inode: proto.InodeID(le.Uint64(p)), Index: le.Uint64(p[8:]), Serial: le.Uint64(p[16:])}
}
