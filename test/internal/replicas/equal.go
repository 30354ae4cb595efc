package replicas

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/distrifs/distrifs/proto"
)

// BodySize is the part of a block that EqualizeChecksums leaves as it is.
const BodySize = proto.BlockSize - crc32.Size

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// EqualizeChecksums ends each whole block in p, which will be written at off, with the CRC-32C of its
// other bytes. All such blocks have the same CRC-32C, as some metadata blocks of ext4 do.
func EqualizeChecksums(p []byte, off int64) {
	for at := int(-off & (proto.BlockSize - 1)); at+proto.BlockSize <= len(p); at += proto.BlockSize {
		binary.LittleEndian.PutUint32(p[at+BodySize:], crc32.Checksum(p[at:at+BodySize], castagnoli))
	}
}
