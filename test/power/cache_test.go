package power

import (
	"math/rand/v2"
	"os"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/test/internal/expect"
)

// blockBytes are written atomically.
const blockBytes = 4096

type block struct {
	number int64
	data   *[blockBytes]byte // never changes
}

// writeCache is a disk's volatile cache. Its medium has only what was flushed.
type writeCache struct {
	medium *os.File
	writes []block                     // since the last flush, in order
	newest map[int64]*[blockBytes]byte // of writes, by number
}

func newWriteCache(medium *os.File) *writeCache {
	return &writeCache{medium: medium, newest: map[int64]*[blockBytes]byte{}}
}

func (c *writeCache) read(p []byte, off int64) error {
	if _, err := c.medium.ReadAt(p, off); err != nil {
		return err
	}
	for len(p) > 0 {
		n := min(len(p), int(blockBytes-off%blockBytes))
		if data := c.newest[off/blockBytes]; data != nil {
			copy(p[:n], data[off%blockBytes:])
		}
		p, off = p[n:], off+int64(n)
	}
	return nil
}

func (c *writeCache) write(p []byte, off int64) error {
	for len(p) > 0 {
		b := block{off / blockBytes, new([blockBytes]byte)}
		if off%blockBytes != 0 || len(p) < blockBytes {
			if err := c.read(b.data[:], b.number*blockBytes); err != nil {
				return err
			}
		}
		n := copy(b.data[off%blockBytes:], p)
		c.writes, c.newest[b.number] = append(c.writes, b), b.data
		p, off = p[n:], off+int64(n)
	}
	return nil
}

func (c *writeCache) flush() error { return c.keepOnly(c.writes) }

// keepOnly stores some writes, and empties the cache.
func (c *writeCache) keepOnly(writes []block) error {
	for _, b := range writes {
		if _, err := c.medium.WriteAt(b.data[:], b.number*blockBytes); err != nil {
			return err
		}
	}
	c.writes = nil
	clear(c.newest)
	return nil
}

// survivors chooses the writes that outlast a power cut. A missing flush shows best when nearly all
// or nearly none do, so those cases get more than their share.
func survivors(random *rand.Rand, writes []block) []block {
	few := 2 / float64(len(writes)+2)
	share := [...]float64{0, few, random.Float64(), random.Float64(), 1 - few, 1}[random.IntN(6)]
	return slices.DeleteFunc(slices.Clone(writes), func(block) bool { return random.Float64() >= share })
}

func TestWriteCacheLosesOnlyUnflushedWrites(t *testing.T) {
	medium, err := os.Create(t.TempDir() + "/medium")
	expect.NoError(t, err)
	defer medium.Close()
	outcomes := map[string]bool{}
	for seed := range uint64(200) {
		c, got := newWriteCache(medium), make([]byte, 3*blockBytes)
		expect.NoError(t, c.write(slices.Repeat([]byte("o"), len(got)), 0), c.flush())
		expect.NoError(t, c.write([]byte("ab"), blockBytes-1), c.write([]byte("c"), blockBytes+1))
		if err := c.read(got[:5], blockBytes-2); err != nil || string(got[:5]) != "oabco" {
			t.Fatalf("the cache gives %q: %v", got[:5], err)
		}
		expect.NoError(t, c.keepOnly(survivors(rand.New(rand.NewPCG(seed, 0)), c.writes)))
		_, err := medium.ReadAt(got[:5], blockBytes-2)
		expect.NoError(t, err)
		outcomes[string(got[:5])] = true
	}
	for _, want := range []string{"ooooo", "oaooo", "ooboo", "oaboo", "oobco", "oabco"} {
		if !outcomes[want] || len(outcomes) != 6 {
			t.Fatalf("the medium has had %v; want six states, among them %s", outcomes, want)
		}
	}
}
