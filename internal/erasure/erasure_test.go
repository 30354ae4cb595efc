package erasure

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/bits"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const hedgeDelay = time.Second

// stored is a Source in memory. Its sets of shards are bit masks.
type stored struct {
	shards              [][]byte
	lost, suspect, hung uint
	kind                proto.Kind // of a lost shard's error
	noHedge             bool

	mu       sync.Mutex
	requests [MaxShards]int
	bytes    [MaxShards]int
	slow     uint
}

func (s *stored) Read(ctx context.Context, shard int, buffers [][]byte, off int64) error {
	s.mu.Lock()
	s.requests[shard]++
	s.bytes[shard] += Size(buffers)
	s.mu.Unlock()
	for _, p := range buffers {
		off += int64(copy(p, s.shards[shard][off:off+int64(len(p))]))
	}
	p := buffers[0]
	if (s.lost|s.hung)>>shard&1 == 0 {
		return nil
	}
	defer func() { p[0], p[len(p)-1] = ^p[0], 0xa5 }() // a failed read leaves anything, even late
	if s.lost>>shard&1 != 0 {
		return proto.E(cmp.Or(s.kind, proto.NoReplica), "read", "", "")
	}
	select {
	case <-ctx.Done():
	case <-time.After(time.Minute):
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if errors.Is(context.Cause(ctx), ErrSlow) {
		s.slow |= 1 << shard
	}
	return proto.E(proto.Timeout, "read", "", "")
}

func (s *stored) Suspect(shard int) bool       { return s.suspect>>shard&1 != 0 }
func (s *stored) HedgeDelay(int) time.Duration { return hedgeDelay }
func (s *stored) AllowHedge() bool             { return !s.noHedge }

func content(n int64) []byte {
	p := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{1}).Read(p)
	return p
}

// dirtyPools leaves garbage in the buffers that the next window of this size gets.
func dirtyPools(size int) {
	var buffers []*[]byte
	for range 2 * MaxShards {
		buffers = append(buffers, getBuffer(size))
	}
	for _, buffer := range buffers {
		copy(*buffer, bytes.Repeat([]byte{0xdb}, len(*buffer)))
		putBuffer(buffer)
	}
}

func encode(t testing.TB, l Layout, chunk []byte) (shards [][]byte) {
	t.Helper()
	if l.Length == 0 {
		return make([][]byte, l.Shards())
	}
	dirtyPools(int(l.ShardLength(0)))
	w := l.Window(0, l.ShardLength(0))
	defer w.Release()
	for part := range l.Parts(0, l.Length) {
		copy(w.Part(part), chunk[part.Offset:])
	}
	if err := errors.Join(w.Encode(), w.Verify()); err != nil {
		t.Fatal(err)
	}
	for shard := range l.Shards() {
		shards = append(shards, slices.Clone(w.Shard(shard)))
	}
	return shards
}

func multiply(a, b byte) (product byte) {
	for ; b != 0; b, a = b>>1, a<<1^0x1d*(a>>7) {
		product ^= a * (b & 1)
	}
	return product
}

// specified encodes as doc.go says, without the library or Layout's methods.
func specified(l Layout, chunk []byte) [][]byte {
	shards := make([][]byte, l.Data+l.Parity)
	for c, cell := range slices.Collect(slices.Chunk(chunk, l.Cell)) {
		shards[c%l.Data] = append(shards[c%l.Data], cell...)
	}
	for i := l.Data; i < len(shards); i++ {
		shards[i] = make([]byte, len(shards[0]))
		for j := range l.Data {
			inverse := byte(1)
			for multiply(inverse, byte(i^j)) != 1 {
				inverse++
			}
			for x, b := range shards[j] {
				shards[i][x] ^= multiply(b, inverse)
			}
		}
	}
	return shards
}

func TestEveryCodeFollowsTheSpecification(t *testing.T) {
	for k := MinData; k <= MaxData; k++ {
		for m := MinParity; m <= MaxParity; m++ {
			l := Layout{k, m, 64, int64(k*64*2 + 77)}
			chunk := content(l.Length)
			shards := encode(t, l, chunk)
			if !slices.EqualFunc(shards, specified(l, chunk), bytes.Equal) {
				t.Errorf("%d+%d differs from the specification", k, m)
			}
			got := make([]byte, l.Length)
			if _, err := l.Read(t.Context(), &stored{shards: shards, lost: 1<<m - 1}, got, 0); err != nil || !bytes.Equal(got, chunk) {
				t.Errorf("%d+%d without its first %d shards: %v", k, m, m, err)
			}
		}
	}
}

func blockSums(p []byte) (sums []uint32) {
	for block := range slices.Chunk(p, proto.BlockSize) {
		sums = append(sums, crc32.Checksum(block, crc32.MakeTable(crc32.Castagnoli)))
	}
	return sums
}

// Stored shards and logged checksums depend on these values, which must never change.
func TestGoldenShards(t *testing.T) {
	small := Layout{4, 2, 2, 11}
	if got, want := fmt.Sprintf("%x", encode(t, small, []byte("hello world"))), "[6865726c 6c6c64 6f20 776f 8b7edf1b feb3031c]"; got != want {
		t.Errorf("shards are %s, want %s", got, want)
	}
	l := Layout{6, 3, CellSize, 7*CellSize + 5000}
	chunk := content(l.Length)
	shards, sums, ofChunk := encode(t, l, chunk), l.Checksums(), l.Checksums()
	if got, want := fmt.Sprintf("%x", sha256.Sum256(slices.Concat(shards...))), "8ecaa47559b9997cedd907ca26e4cac4d388af3f9be64a4aa2d88446f5c29166"; got != want {
		t.Errorf("shards have the hash %s, want %s", got, want)
	}
	ofChunk.AddChunk(0, blockSums(chunk)[:21])
	ofChunk.AddChunk(21*proto.BlockSize, blockSums(chunk)[21:])
	for shard, p := range shards {
		sums.Add(shard, blockSums(p))
		words, _ := binary.Append(nil, binary.LittleEndian, blockSums(p))
		if sum := sums.Sum(shard); sum != xxhash.Sum64(words) || shard < l.Data && sum != ofChunk.Sum(shard) {
			t.Errorf("shard %d has the checksum %x", shard, sum)
		}
	}
	if got, want := fmt.Sprintf("%x", sums.Sum(8)), "d82398b6e47dab77"; got != want {
		t.Errorf("the last checksum is %s, want %s", got, want)
	}
}

// With up to m shards lost, every read and rebuild is right. With more, it is right or fails.
// The geometry does not depend on the size of a cell, so a small one stands in for 64 KiB.
func TestEveryLossPattern(t *testing.T) {
	testsize.Exhaustive(t)
	const cell = 64
	random := rand.New(rand.NewPCG(1, 2))
	for _, l := range []Layout{{4, 2, cell, 0}, {6, 3, cell, 0}, {2, 4, cell, 0}} {
		stripe := int64(l.Data * cell)
		for _, boundary := range []int64{1, cell, stripe - cell, stripe, stripe + cell, 3 * stripe} {
			for l.Length = boundary - 1; l.Length <= boundary+1; l.Length++ {
				chunk := content(l.Length)
				shards := encode(t, l, chunk)
				for lost := range uint(1) << l.Shards() {
					if bits.OnesCount(lost) <= l.Parity+1 || l.Length == 3*stripe+1 {
						checkLoss(t, random, l, chunk, shards, lost)
					}
				}
			}
		}
	}
}

func checkLoss(t *testing.T, random *rand.Rand, l Layout, chunk []byte, shards [][]byte, lost uint) {
	source := &stored{shards: shards, lost: lost}
	if random.IntN(2) == 0 { // any hint, right or wrong
		source.suspect = random.UintN(1 << l.Shards())
	}
	survivable := bits.OnesCount(lost) <= l.Parity
	check := func(what string, all []byte, from, to int, read func(p []byte, off int64) (int, error)) error {
		p := bytes.Repeat([]byte{0xee}, to-from)
		n, err := read(p, int64(from))
		if err == nil && !bytes.Equal(p[:n], all[min(from, len(all)):min(to, len(all))]) || err != nil && survivable {
			t.Fatalf("%+v, lost %b, suspect %b: %s from %d to %d: %d bytes, %v", l, lost, source.suspect, what, from, to, n, err)
		}
		return err
	}
	read := func(p []byte, off int64) (int, error) { return l.Read(t.Context(), source, p, off) }
	err := check("chunk", chunk, 0, len(chunk)+1, read)
	if !survivable && len(shards[l.Data-1]) == len(shards[0]) && len(chunk) > 0 && lost&(1<<l.Data-1) != 0 && err == nil {
		t.Fatalf("%+v was read without the shards %b", l, lost)
	}
	from := random.IntN(len(chunk) + 2)
	_ = check("chunk", chunk, from, from+1+random.IntN(len(chunk)+1), read)
	for shard := range shards {
		if lost>>shard&1 != 0 && survivable {
			_ = check(fmt.Sprint("shard ", shard), shards[shard], 0, len(shards[0])+1, func(p []byte, off int64) (int, error) {
				return l.ReadShard(t.Context(), source, shard, p, off)
			})
		}
	}
}

func TestReadsFetchNoByteTwice(t *testing.T) {
	l := Layout{4, 2, 64, 4 * 64 * 8}
	shards := encode(t, l, content(l.Length))
	for _, c := range []struct {
		name            string
		lost, suspect   uint
		from, to        int64
		requests, bytes [MaxShards]int
	}{
		{"healthy", 0, 0, 256, 1280, [MaxShards]int{1, 1, 1, 1}, [MaxShards]int{256, 256, 256, 256}},
		{"within a cell", 0, 0b1, 70, 80, [MaxShards]int{1: 1}, [MaxShards]int{1: 10}},
		{"known loss", 0b101, 0b101, 256, 1280, [MaxShards]int{0, 1, 0, 1, 1, 1}, [MaxShards]int{0, 256, 0, 256, 256, 256}},
		{"new loss", 0b1, 0, 256, 1280, [MaxShards]int{1, 1, 1, 1, 1}, [MaxShards]int{256, 256, 256, 256, 256}},
		{"unaligned", 0b1, 0, 128, 320, [MaxShards]int{1, 1, 2, 2, 1}, [MaxShards]int{64, 128, 128, 128, 128}},
	} {
		s := &stored{shards: shards, lost: c.lost, suspect: c.suspect}
		if _, err := l.Read(t.Context(), s, make([]byte, c.to-c.from), c.from); err != nil || s.requests != c.requests || s.bytes != c.bytes {
			t.Errorf("%s: requests %v for %v bytes: %v", c.name, s.requests[:6], s.bytes[:6], err)
		}
	}
}

func TestSlowShardsAreDecoded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := Layout{4, 2, 64, 1000}
		chunk := content(l.Length)
		shards := encode(t, l, chunk)
		for _, c := range []struct {
			source *stored
			took   time.Duration
			slow   uint
		}{
			{&stored{hung: 0b10010}, hedgeDelay, 0b10010},
			{&stored{hung: 0b10000, lost: 0b1}, hedgeDelay, 0b10000},
			{&stored{hung: 0b110000}, 0, 0},
			{&stored{hung: 0b1, noHedge: true}, time.Minute, 0},
		} {
			c.source.shards = shards
			got, began := make([]byte, l.Length), time.Now()
			_, err := l.Read(t.Context(), c.source, got, 0)
			if took := time.Since(began); err != nil || !bytes.Equal(got, chunk) || took != c.took || c.source.slow != c.slow {
				t.Errorf("hung %b: took %v, slow %b, %v", c.source.hung, took, c.source.slow, err)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		s, began := &stored{shards: shards, hung: 0b111}, time.Now()
		if _, err := l.Read(ctx, s, make([]byte, 1000), 0); err == nil || time.Since(began) != 5*time.Second || s.slow != 0 {
			t.Errorf("an interrupted read took %v: %v", time.Since(began), err)
		}
	})
}

func TestOnlyDamageIsFinal(t *testing.T) {
	l := Layout{4, 2, 64, 1024}
	shards := encode(t, l, content(l.Length))
	for kind, want := range map[proto.Kind]proto.Kind{proto.DataCorrupt: proto.DataCorrupt, proto.NoReplica: proto.Unavailable} {
		if _, err := l.Read(t.Context(), &stored{shards: shards, lost: 0b100011, kind: kind}, make([]byte, 1024), 0); proto.KindOf(err) != want {
			t.Errorf("three shards with %v: %v", kind, err)
		}
	}
}

func TestVerifyFindsAWrongByteInAnyShard(t *testing.T) {
	for _, l := range []Layout{{4, 2, 64, 500}, {2, 3, 64, 250}, {2, 4, 64, 250}, {16, 1, 64, 2000}} {
		shards := encode(t, l, content(l.Length))
		for wrong := range shards {
			w := l.Window(0, l.ShardLength(0))
			for shard, p := range shards {
				copy(w.Shard(shard), p)
			}
			w.Shard(wrong)[len(shards[wrong])-1] ^= 1
			if err := w.Verify(); proto.KindOf(err) != proto.DataCorrupt {
				t.Errorf("%+v with a wrong shard %d: %v", l, wrong, err)
			}
			w.Release()
		}
	}
}

// Any layout that is accepted tiles the chunk with its data shards.
func FuzzLayoutOf(f *testing.F) {
	f.Add(uint32(4), uint32(2), uint32(CellSize), uint32(Matrix), uint64(1<<20+1), uint8(6))
	f.Add(uint32(16), uint32(4), uint32(4096), uint32(Matrix), uint64(0), uint8(20))
	f.Fuzz(func(t *testing.T, k, m, cell, matrix uint32, length uint64, shards uint8) {
		l, err := LayoutOf(&pb.Coding{Data: k, Parity: m, Cell: cell, Matrix: matrix, Length: length, Shards: make([]*pb.Shard, shards)})
		if err != nil {
			return
		}
		ends := make([]int64, l.Data)
		for part := range l.Parts(0, l.Length) {
			if part.ShardOffset != ends[part.Shard] || l.ChunkOffset(part.Shard, part.ShardOffset) != part.Offset {
				t.Fatalf("%+v has the part %+v", l, part)
			}
			ends[part.Shard] += part.Length
		}
		for shard, end := range ends {
			if end != l.ShardLength(shard) || end > l.ShardLength(l.Data) {
				t.Fatalf("%+v: shard %d ends at %d", l, shard, end)
			}
		}
	})
}

func TestInvalidCodingsAreRefused(t *testing.T) {
	for name, spoil := range map[string]func(*pb.Coding){
		"matrix":      func(c *pb.Coding) { c.Matrix = 2 },
		"little data": func(c *pb.Coding) { c.Data, c.Shards = 1, c.Shards[:3] },
		"much data":   func(c *pb.Coding) { c.Data, c.Shards = 17, make([]*pb.Shard, 19) },
		"no parity":   func(c *pb.Coding) { c.Parity, c.Shards = 0, c.Shards[:4] },
		"much parity": func(c *pb.Coding) { c.Parity, c.Shards = 5, make([]*pb.Shard, 9) },
		"no cell":     func(c *pb.Coding) { c.Cell = 0 },
		"odd cell":    func(c *pb.Coding) { c.Cell = 3 * proto.BlockSize },
		"large cell":  func(c *pb.Coding) { c.Cell = 2 * CellSize },
		"length":      func(c *pb.Coding) { c.Length = 1 << 63 },
		"shards":      func(c *pb.Coding) { c.Shards = c.Shards[1:] },
	} {
		c := &pb.Coding{Data: 4, Parity: 2, Cell: CellSize, Matrix: Matrix, Shards: make([]*pb.Shard, 6)}
		if _, err := LayoutOf(c); err != nil {
			t.Fatal(err)
		}
		spoil(c)
		if _, err := LayoutOf(c); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
	if _, err := LayoutOf(nil); err == nil {
		t.Error("nil was accepted")
	}
}
