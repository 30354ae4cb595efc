package erasure

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Salvage puts a chunk together from the files of its shards, without a master. The zero value has none.
type Salvage struct {
	coding *pb.Coding
	layout Layout
	shards memorySource
}

// ErrOtherChunk is the error for a shard that does not belong with those added before.
var ErrOtherChunk = errors.New("it is a shard of another chunk")

// Add takes the content of a file that begins with a shard and its trailer, if its checksum is right.
func (s *Salvage) Add(file []byte) error {
	coding, shard, data := findShard(file)
	if coding == nil {
		return errors.New("it is no shard, or its end is damaged")
	}
	if s.coding == nil {
		s.layout, _ = LayoutOf(coding) // ParseTrailer has checked it
		s.coding, s.shards = coding, map[int][]byte{}
	} else if !protobuf.Equal(coding, s.coding) {
		return ErrOtherChunk
	}
	sums := s.layout.Checksums()
	for block := range slices.Chunk(data, proto.BlockSize) {
		sums.Add(shard, []uint32{crc32.Checksum(block, castagnoli)})
	}
	if sums.Sum(shard) != coding.Shards[shard].Checksum {
		return errors.New("it fails its checksum")
	}
	s.shards[shard] = bytes.Clone(data)
	return nil
}

// findShard takes the last trailer that is where it says, because a shard's bytes may look like one.
func findShard(file []byte) (_ *pb.Coding, shard int, data []byte) {
	for end := len(file); ; {
		if end = bytes.LastIndex(file[:end], []byte(trailerMagic)); end < 0 {
			return nil, 0, nil
		}
		coding, shard, err := ParseTrailer(file[end:min(end+MaxTrailer, len(file))])
		if l, _ := LayoutOf(coding); err == nil && l.ShardLength(shard) == int64(end) {
			return coding, shard, file[:end]
		}
	}
}

// Decode writes the chunk, or nothing if it lacks shards.
func (s *Salvage) Decode(ctx context.Context, w io.Writer) error {
	if s.coding == nil {
		return errors.New("no file is a shard")
	} else if len(s.shards) < s.layout.Data {
		return fmt.Errorf("the chunk needs %d different intact shards, and the files have %d", s.layout.Data, len(s.shards))
	}
	buffer := make([]byte, s.layout.Data*s.layout.Cell)
	for off := int64(0); off < s.layout.Length; off += int64(len(buffer)) {
		n, err := s.layout.Read(ctx, s.shards, buffer, off)
		if err == nil {
			_, err = w.Write(buffer[:n])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// memorySource is a Source of whole shards, by their numbers.
type memorySource map[int][]byte

func (m memorySource) Read(_ context.Context, shard int, buffers [][]byte, off int64) error {
	if m.Suspect(shard) {
		return proto.NotFound
	}
	for _, p := range buffers {
		off += int64(copy(p, m[shard][off:]))
	}
	return nil
}

func (m memorySource) Suspect(shard int) bool {
	_, present := m[shard]
	return !present
}

func (memorySource) HedgeDelay(int) time.Duration { return time.Hour }
func (memorySource) AllowHedge() bool             { return false }
