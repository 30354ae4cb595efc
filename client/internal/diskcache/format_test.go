package diskcache

import (
	"bytes"
	"encoding/binary"
	"flag"
	"hash/crc32"
	"os"
	"path"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/disk"
)

var update = flag.Bool("update", false, "write the golden file anew")

// goldenKey has a second segment of three blocks, the last one short.
var goldenKey = &Key{Epoch: 0x1122334455667788, Inode: 5<<32 | 0x2a, Change: 9, Size: segmentSize + 2*blockSize + 100}

const goldenName = "2b/50000002a-1-7fa310f723bde803"

// goldens has a segment of each format that is read.
var goldens = []struct {
	key        *Key
	path, name string
}{
	{offeredAt(goldenKey, Position{3<<20 | 5, 77}, nil), "testdata/segment2.golden", "2b/50000002a-1-275266b107a3d735"},
}

func offeredAt(key *Key, at Position, history History) *Key {
	k := *key
	k.At, k.History = at, history
	return &k
}

func TestGoldenSegment(t *testing.T) {
	for _, g := range goldens {
		inMemory(t, func(t *testing.T, mem *disk.Mem) {
			const last = segmentSize + 2*blockSize
			c := open(t, config(mem))
			check(t, c.Store(t.Context(), g.key, buffer(content(g.key, segmentSize, blockSize)), segmentSize))
			check(t, c.Store(t.Context(), g.key, buffer(content(g.key, last, 100)), last))
			names, _ := segments(t, mem)
			if len(names) != 1 || names[0] != "/cache/distrifs-cache-1/"+g.name {
				t.Errorf("the files are %v", names)
			}
			got := readFile(t, mem, names[0])
			if *update {
				check(t, os.WriteFile(g.path, got, 0o644))
			}
			golden, err := os.ReadFile(g.path)
			if check(t, err); !bytes.Equal(got, golden) {
				t.Errorf("the file differs from %s", g.path)
			}
			if !hit(t, c, g.key, last, 100) || hit(t, c, g.key, last-1, 1) {
				t.Error("it reads other blocks than it has")
			}
			if marker := readFile(t, mem, root+"/CACHEDIR.TAG"); !strings.HasPrefix(string(marker), "Signature: 8a477f597d28d172789f06886806bc55") {
				t.Errorf("the marker is %q", marker)
			}
		})
	}
}

func TestSegmentOfFormat1GivesWay(t *testing.T) {
	inMemory(t, func(t *testing.T, mem *disk.Mem) {
		old, err := os.ReadFile("testdata/segment1.golden")
		check(t, err)
		check(t, mem.MkdirAll(path.Dir(root+"/"+goldenName), 0o700))
		check(t, disk.ReplaceFile(mem, root+"/"+goldenName, old, 0o600))
		c, key := open(t, config(mem)), goldens[0].key
		if hit(t, c, key, segmentSize, blockSize) {
			t.Error("it was read")
		}
		check(t, c.Store(t.Context(), key, buffer(content(key, segmentSize, blockSize)), segmentSize))
		if names, _ := segments(t, mem); len(names) != 1 || names[0] != root+"/"+goldens[0].name {
			t.Errorf("the files are %v", names)
		}
	})
}

func TestBlocksOfAnotherHistoryAreMisses(t *testing.T) {
	key, stored := file(1, 2*blockSize), Position{Epoch: 5, Index: 100}
	for name, test := range map[string]struct {
		at      Position
		history History
		hit     bool
	}{
		"the same epoch":              {Position{5, 200}, nil, true},
		"an earlier offer in it":      {Position{5, 50}, nil, true},
		"it ended with that record":   {Position{7, 300}, History{5: 100, 6: 200}, true},
		"it ended before that record": {Position{7, 300}, History{5: 99, 6: 200}, false},
		"the log never had it":        {Position{7, 300}, History{4: 150, 6: 200}, false},
		"no position":                 {Position{}, nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			inMemory(t, func(t *testing.T, mem *disk.Mem) {
				c, now := open(t, config(mem)), offeredAt(key, test.at, test.history)
				check(t, c.Store(t.Context(), offeredAt(key, stored, nil), buffer(content(key, 0, 2*blockSize)), 0))
				if hit(t, c, now, 0, blockSize) != test.hit {
					t.Errorf("want hit: %v", test.hit)
				}
				check(t, c.Store(t.Context(), now, buffer(content(key, 0, blockSize)), 0))
				if !hit(t, c, now, 0, blockSize) || hit(t, c, now, 0, 2*blockSize) != test.hit || c.Stats().Errors > 0 {
					t.Errorf("storing one block again must restore just that one: %+v", c.Stats())
				}
			})
		})
	}
}

// Nothing tells in which history a segment of format 1 was stored.
func TestFormat1IsReplacedOnceOffersHavePositions(t *testing.T) {
	inMemory(t, func(t *testing.T, mem *disk.Mem) {
		old := file(1, blockSize)
		c := open(t, config(mem))
		check(t, c.Store(t.Context(), old, buffer(content(old, 0, blockSize)), 0))
		c.Close()
		c = open(t, config(mem))
		now := offeredAt(old, Position{5, 100}, nil)
		if !hit(t, c, old, 0, blockSize) || hit(t, c, now, 0, blockSize) {
			t.Error("it must serve only offers without a position")
		}
		check(t, c.Store(t.Context(), now, buffer(content(now, 0, blockSize)), 0))
		if names, _ := segments(t, mem); len(names) != 1 || !hit(t, c, now, 0, blockSize) || c.Stats().Errors > 0 {
			t.Errorf("the files are %v; %+v", names, c.Stats())
		}
	})
}

// A disk may return an older version of a block, which can have the same CRC.
func TestEqualCRCsAreNotEqualData(t *testing.T) {
	table := crc32.MakeTable(crc32.Castagnoli)
	block := func(fill byte) []byte {
		p := bytes.Repeat([]byte{fill}, blockSize-4)
		return binary.LittleEndian.AppendUint32(p, crc32.Checksum(p, table))
	}
	older, newer := block(1), block(2)
	if crc32.Checksum(older, table) != crc32.Checksum(newer, table) {
		t.Fatal("the blocks have different CRCs")
	}
	inMemory(t, func(t *testing.T, mem *disk.Mem) {
		c, key := open(t, config(mem)), file(1, blockSize)
		check(t, c.Store(t.Context(), key, buffer(newer), 0))
		stored := readFile(t, mem, pathOf(key, 0))
		copy(stored, older)
		writeFile(t, mem, pathOf(key, 0), stored)
		if c.Read(t.Context(), key, make([]byte, blockSize), 0) || c.Stats().Errors != 1 {
			t.Errorf("the older block was not noticed: %+v", c.Stats())
		}
	})
}

func FuzzSegment(f *testing.F) {
	for _, g := range goldens {
		golden, err := os.ReadFile(g.path)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(golden, uint16(0), uint16(10))
		f.Add(golden, uint16(2*blockSize), uint16(99))
		f.Add(golden[:len(golden)-1], uint16(2*blockSize), uint16(0))
	}
	f.Fuzz(func(t *testing.T, stored []byte, at, more uint16) {
		for _, g := range goldens {
			s := g.key.segmentAt(segmentSize)
			off := s.start + int64(at)%s.length
			start, end := g.key.Align(off, int(min(1+int64(more), g.key.Size-off)))
			p := make([]byte, end-start)
			if s.read(bytes.NewReader(stored), p, start) == nil && !bytes.Equal(p, content(g.key, start, len(p))) {
				t.Errorf("wrong bytes from %d to %d", start, end)
			}
		}
	})
}

// Whatever parsePath accepts may be deleted.
func FuzzPath(f *testing.F) {
	f.Add(goldenName)
	f.Add("01/1-0-+5")
	f.Fuzz(func(t *testing.T, path string) {
		if _, ok := parsePath(path); ok && (strings.Trim(path, "0123456789abcdef-/") != "" || strings.Count(path, "/") != 1 || strings.Count(path, "-") != 2) {
			t.Errorf("accepted %q", path)
		}
	})
}
