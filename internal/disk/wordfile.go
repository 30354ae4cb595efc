package disk

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
)

const wordSize = 8

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// WordFileSize returns the length of a file with the given number of words.
func WordFileSize(magic string, words int) int64 {
	return int64(len(magic) + words*wordSize + crc32.Size)
}

// EncodeWords returns the content of a file.
func EncodeWords(magic string, words ...uint64) []byte {
	data := []byte(magic)
	for _, word := range words {
		data = binary.LittleEndian.AppendUint64(data, word)
	}
	return binary.LittleEndian.AppendUint32(data, crc32.Checksum(data, castagnoli))
}

// DecodeWords splits a file into records of width words each.
func DecodeWords(magic string, width int, data []byte) ([][]uint64, error) {
	rest, ok := bytes.CutPrefix(data, []byte(magic))
	if !ok {
		return nil, fmt.Errorf("the file does not start with %q", magic)
	}
	var words []uint64
	for ; len(rest) >= wordSize; rest = rest[wordSize:] {
		words = append(words, binary.LittleEndian.Uint64(rest))
	}
	if len(words)%width != 0 || !bytes.Equal(data, EncodeWords(magic, words...)) {
		return nil, fmt.Errorf("wrong length (%d bytes) or checksum", len(data))
	}
	return slices.Collect(slices.Chunk(words, width)), nil
}
