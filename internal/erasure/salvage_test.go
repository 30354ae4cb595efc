package erasure

import (
	"bytes"
	"errors"
	"math/bits"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/proto/pb"
)

func shardFiles(t *testing.T, id uint64, l Layout, chunk []byte) (files [][]byte) {
	coding := &pb.Coding{Chunk: id, Length: uint64(l.Length), Cell: uint32(l.Cell), Matrix: Matrix, Data: uint32(l.Data), Parity: uint32(l.Parity)}
	shards, sums := encode(t, l, chunk), l.Checksums()
	for i, shard := range shards {
		sums.Add(i, blockSums(shard))
		coding.Shards = append(coding.Shards, &pb.Shard{Checksum: sums.Sum(i)})
	}
	for i, shard := range shards {
		files = append(files, slices.Concat(shard, Trailer(coding, i), make([]byte, 100), []byte(trailerMagic)))
	}
	return files
}

func TestSalvageNeedsAnyKIntactShards(t *testing.T) {
	for _, length := range []int64{5000, 50_001} {
		l := Layout{Data: 3, Parity: 2, Cell: 4096, Length: length}
		chunk := content(length)
		files := shardFiles(t, 1, l, chunk)
		for damaged := range uint(1 << len(files)) {
			var s Salvage
			for i, file := range files {
				file = bytes.Clone(file)
				file[0] ^= byte(damaged >> i & 1)
				if err := s.Add(file); (err != nil) != (damaged>>i&1 != 0) {
					t.Fatalf("damaged %05b, shard %d: %v", damaged, i, err)
				}
			}
			var out bytes.Buffer
			err := s.Decode(t.Context(), &out)
			if enough := bits.OnesCount(damaged) <= l.Parity; enough && (err != nil || !bytes.Equal(out.Bytes(), chunk)) || !enough && (err == nil || out.Len() > 0) {
				t.Fatalf("damaged %05b: %d bytes, %v", damaged, out.Len(), err)
			}
		}
		var s Salvage
		if err := errors.Join(s.Add(files[0]), s.Add(shardFiles(t, 2, l, chunk)[1])); !errors.Is(err, ErrOtherChunk) {
			t.Errorf("shards of two chunks: %v", err)
		}
	}
}
