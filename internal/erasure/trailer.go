package erasure

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A stored shard ends with a trailer, right after its last byte of data or parity. It lets a master
// that was restored from an older backup put the chunk together. ShardLength and the shard's
// checksum do not include it. Numbers are little-endian.
//
//	  0    8  "DFSSHRD1"
//	  8    8  ID of the coded chunk
//	 16    8  its version when it was encoded
//	 24    8  its length
//	 32    4  cell size
//	 36    1  matrix
//	 37    1  k
//	 38    1  m
//	 39    1  number of this shard
//	 40  160  checksums of the k+m shards, then zeros
//	200    4  CRC-32C of the above
const (
	MaxTrailer = 204 // every trailer has this length

	trailerMagic = "DFSSHRD1"
	trailerCRCAt = MaxTrailer - 4
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Trailer returns the trailer of a shard of a valid coding.
func Trailer(c *pb.Coding, shard int) []byte {
	le := binary.LittleEndian
	p := append(make([]byte, 0, MaxTrailer), trailerMagic...)
	p = le.AppendUint64(le.AppendUint64(le.AppendUint64(p, c.Chunk), c.Version), c.Length)
	p = append(le.AppendUint32(p, c.Cell), byte(c.Matrix), byte(c.Data), byte(c.Parity), byte(shard))
	for _, s := range c.Shards {
		p = le.AppendUint64(p, s.GetChecksum())
	}
	p = p[:trailerCRCAt]
	return le.AppendUint32(p, crc32.Checksum(p, castagnoli))
}

// ParseTrailer reads the trailer at the end of tail. The coding is valid, and its shards have only
// checksums.
func ParseTrailer(tail []byte) (c *pb.Coding, shard int, err error) {
	le := binary.LittleEndian
	p := tail[max(len(tail)-MaxTrailer, 0):]
	if len(p) < MaxTrailer || string(p[:8]) != trailerMagic || le.Uint32(p[trailerCRCAt:]) != crc32.Checksum(p[:trailerCRCAt], castagnoli) {
		return nil, 0, proto.E(proto.DataCorrupt, "read shard trailer", "", "it is missing or damaged")
	}
	c = &pb.Coding{
		Chunk: le.Uint64(p[8:]), Version: le.Uint64(p[16:]), Length: le.Uint64(p[24:]), Cell: le.Uint32(p[32:]),
		Matrix: uint32(p[36]), Data: uint32(p[37]), Parity: uint32(p[38]),
	}
	for n := range min(c.Data+c.Parity, MaxShards) {
		c.Shards = append(c.Shards, &pb.Shard{Checksum: le.Uint64(p[40+8*n:])})
	}
	if _, err := LayoutOf(c); err != nil {
		return nil, 0, err
	}
	if shard = int(p[39]); shard >= len(c.Shards) {
		return nil, 0, proto.E(proto.Malformed, "read shard trailer", "", "the shard's number is out of range")
	}
	return c, shard, nil
}
