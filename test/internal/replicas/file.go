package replicas

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// The format of a chunk's file, which chunk/internal/chunkfile specifies.
const (
	blockSize    = proto.BlockSize
	footerSize   = 64
	flagUnclean  = 1 << 1
	zeroBlockSum = 0x98f94189
)

var errRottenFooter = errors.New("its footer fails its checksum")

// chunkFile is a replica or a shard.
type chunkFile struct {
	server  string
	version uint64
	unclean bool
	data    []byte // in whole blocks
	rotten  []int  // offsets of the blocks that fail their checksums
}

func readChunkFile(fsys disk.FS, name string, capacity int64) (*chunkFile, error) {
	f, err := fsys.OpenFile(name, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := fsys.Stat(name)
	if err != nil {
		return nil, err
	}
	footerAt, tableAt := capacity, capacity+blockSize
	compact := info.Size() > capacity+blockSize+capacity/1024
	if compact {
		stored := capacity + 2*blockSize + capacity/1024 + 1 - info.Size() // blocks
		footerAt = stored*blockSize - footerSize
		tableAt = footerAt - stored*crc32.Size
	}
	footer, le := make([]byte, footerSize), binary.LittleEndian
	if _, err := f.ReadAt(footer, footerAt); err != nil {
		return nil, fmt.Errorf("read its footer: %w", err)
	}
	if le.Uint32(footer[60:]) != crc32.Checksum(footer[:60], castagnoli) {
		return nil, errRottenFooter
	}
	blocks := int(le.Uint64(footer[40:])+blockSize-1) / blockSize
	c := &chunkFile{version: le.Uint64(footer[32:]), unclean: le.Uint32(footer[12:])&flagUnclean != 0, data: make([]byte, blocks*blockSize)}
	table := make([]byte, blocks*crc32.Size)
	_, dataErr := f.ReadAt(c.data, 0)
	_, tableErr := f.ReadAt(table, tableAt)
	if int64(len(c.data)) > tableAt {
		clear(c.data[tableAt:])
	}
	for i := range blocks {
		if crc32.Checksum(c.data[i*blockSize:][:blockSize], castagnoli)^zeroBlockSum != le.Uint32(table[i*crc32.Size:]) {
			c.rotten = append(c.rotten, i*blockSize)
		}
	}
	return c, errors.Join(dataErr, tableErr)
}

// padded returns the first n bytes of the chunk, which has zeros after its end.
func (c *chunkFile) padded(n int) []byte {
	return append(c.data, make([]byte, max(0, n-len(c.data)))...)[:n]
}
