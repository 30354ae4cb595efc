package blockhash

import (
	"crypto/sha256"
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// Hash is the SHA-256 of a block.
type Hash = [sha256.Size]byte

var zeroHash = sha256.Sum256(make([]byte, proto.BlockSize))

// Of returns the hash of each block of data. The last block is padded with zeros.
func Of(data []byte) []Hash {
	hashes := make([]Hash, 0, (len(data)+proto.BlockSize-1)/proto.BlockSize)
	for part := range slices.Chunk(data, proto.BlockSize) {
		var block [proto.BlockSize]byte
		copy(block[:], part)
		if block == [proto.BlockSize]byte{} { // holes are common, and hashing is slow
			hashes = append(hashes, zeroHash)
		} else {
			hashes = append(hashes, sha256.Sum256(block[:]))
		}
	}
	return hashes
}
