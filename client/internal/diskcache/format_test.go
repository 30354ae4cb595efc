package diskcache

import (
	"bytes"
	"encoding/binary"
	"flag"
	"hash/crc32"
	"os"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/disk"
)

var update = flag.Bool("update", false, "write the golden file anew")

// goldenKey has a second segment of three blocks, the last one short.
var goldenKey = &Key{Epoch: 0x1122334455667788, Inode: 5<<32 | 0x2a, Change: 9, Size: segmentSize + 2*blockSize + 100}

const (
	goldenPath = "testdata/segment1.golden"
	goldenName = "2b/50000002a-1-7fa310f723bde803"
)

func TestGoldenSegment(t *testing.T) {
	inMemory(t, func(t *testing.T, mem *disk.Mem) {
		const last = segmentSize + 2*blockSize
		c := open(t, config(mem))
		check(t, c.Store(t.Context(), goldenKey, buffer(content(goldenKey, segmentSize, blockSize)), segmentSize))
		check(t, c.Store(t.Context(), goldenKey, buffer(content(goldenKey, last, 100)), last))
		names, _ := segments(t, mem)
		if len(names) != 1 || names[0] != "/cache/distrifs-cache-1/"+goldenName {
			t.Errorf("the files are %v", names)
		}
		got := readFile(t, mem, names[0])
		if *update {
			check(t, os.WriteFile(goldenPath, got, 0o644))
		}
		golden, err := os.ReadFile(goldenPath)
		if check(t, err); !bytes.Equal(got, golden) {
			t.Errorf("the file differs from %s", goldenPath)
		}
		if !hit(t, c, goldenKey, last, 100) || hit(t, c, goldenKey, last-1, 1) {
			t.Error("it reads other blocks than it has")
		}
		if marker := readFile(t, mem, root+"/CACHEDIR.TAG"); !strings.HasPrefix(string(marker), "Signature: 8a477f597d28d172789f06886806bc55") {
			t.Errorf("the marker is %q", marker)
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
	golden, err := os.ReadFile(goldenPath)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(golden, uint16(0), uint16(10))
	f.Add(golden, uint16(2*blockSize), uint16(99))
	f.Add(golden[:len(golden)-1], uint16(2*blockSize), uint16(0))
	s := goldenKey.segmentAt(segmentSize)
	f.Fuzz(func(t *testing.T, stored []byte, at, more uint16) {
		off := s.start + int64(at)%s.length
		start, end := goldenKey.Align(off, int(min(1+int64(more), goldenKey.Size-off)))
		p := make([]byte, end-start)
		if s.read(bytes.NewReader(stored), p, start) == nil && !bytes.Equal(p, content(goldenKey, start, len(p))) {
			t.Errorf("wrong bytes from %d to %d", start, end)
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
