package crctest

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"

	"github.com/distrifs/distrifs/proto"
)

// Blocks returns n blocks of the byte fill, each ending with the CRC-32C of its other bytes. All
// such blocks have the same CRC-32C, and so have all runs of n of them.
func Blocks(fill byte, n int) []byte {
	body := bytes.Repeat([]byte{fill}, proto.BlockSize-crc32.Size)
	sum := crc32.Checksum(body, crc32.MakeTable(crc32.Castagnoli))
	return bytes.Repeat(binary.LittleEndian.AppendUint32(body, sum), n)
}
