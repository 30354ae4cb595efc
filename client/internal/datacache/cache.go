package datacache

import (
	"math"
	"math/rand/v2"
	"sync"

	"github.com/distrifs/distrifs/proto"
)

const (
	blockSize  = proto.BlockSize
	cellBlocks = 16
	cellSize   = cellBlocks * blockSize // the unit of allocation and invalidation
)

// Cache holds the data of any number of files. It is safe for concurrent use.
type Cache struct {
	maxCells int

	mu     sync.Mutex
	cells  []*cell
	random *rand.Rand
}

// cell is an aligned range of a file.
type cell struct {
	file    *File
	index   int64  // in the file
	slot    int    // in Cache.cells
	present uint16 // a bit for each block
	data    *[cellSize]byte
}

// Epoch counts a file's invalidations.
type Epoch uint64

// File is the cached data of one file.
type File struct {
	cache *Cache
	epoch Epoch
	cells map[int64]*cell // nil once closed
}

// New returns a cache of at most limit bytes.
func New(limit int64) *Cache {
	return &Cache{maxCells: int(limit / cellSize), random: rand.New(rand.NewPCG(1, 2))}
}

// Used returns the bytes that the cache occupies.
func (c *Cache) Used() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return int64(len(c.cells)) * cellSize
}

// Open adds an empty file, which the caller must close.
func (c *Cache) Open() *File { return &File{cache: c, cells: map[int64]*cell{}} }

// Close frees the file's data. It stores nothing afterwards.
func (f *File) Close() {
	f.cache.mu.Lock()
	defer f.cache.mu.Unlock()
	for _, cl := range f.cells {
		f.cache.remove(cl)
	}
	f.cells = nil
}

// Invalidate drops the ranges for which stale returns true, and starts a new epoch.
func (f *File) Invalidate(stale func(start, end uint64) bool) Epoch {
	f.cache.mu.Lock()
	defer f.cache.mu.Unlock()
	for index, cl := range f.cells {
		if start := uint64(index) * cellSize; stale(start, start+cellSize) {
			f.cache.remove(cl)
		}
	}
	f.epoch++
	return f.epoch
}

// Read fills the beginning of p from off, up to the first missing block, and returns the count.
func (f *File) Read(epoch Epoch, p []byte, off int64) (n int) {
	f.cache.mu.Lock()
	defer f.cache.mu.Unlock()
	for epoch == f.epoch && n < len(p) {
		at := off + int64(n)
		cl, within := f.cells[at/cellSize], at%cellSize
		end := within / blockSize
		for cl != nil && end < cellBlocks && cl.present&(1<<end) != 0 {
			end++
		}
		if end*blockSize <= within {
			break
		}
		n += copy(p[n:], cl.data[within:end*blockSize])
	}
	return n
}

// IsLarge reports whether a change of one block would leave some of the file's data in the cache.
func (f *File) IsLarge() bool {
	f.cache.mu.Lock()
	defer f.cache.mu.Unlock()
	return len(f.cells) > 1
}

// Put stores p, which was read at off from a file of this size.
func (f *File) Put(epoch Epoch, p []byte, off, size int64) {
	c := f.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	if epoch == f.epoch && c.maxCells > 0 {
		f.store(p, off, size, math.MaxInt64)
	}
}

// Update stores p, which the file now has at off. Apart from p, it has only zeros from size on. Offsets
// beyond the cache's limit take no new memory, so that streaming a large file costs little.
func (f *File) Update(p []byte, off, size int64) {
	c := f.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	f.store(p, off, size, int64(c.maxCells))
}

// store adds only cells with an index below limit. The cache's mutex is held.
func (f *File) store(p []byte, off, size, limit int64) {
	c := f.cache
	for n := 0; len(p) > 0 && f.cells != nil; p, off = p[n:], off+int64(n) {
		within := int(off % blockSize)
		n = min(len(p), blockSize-within)
		start, cl := off-int64(within), f.cells[off/cellSize]
		if cl == nil && off/cellSize >= limit {
			n = min(len(p), int(cellSize-off%cellSize))
			continue
		}
		if n == blockSize || start >= size || within == 0 && off+int64(n) >= size { // the whole block is known
			if cl == nil {
				cl = c.add(f, off/cellSize)
			}
			if cl.present |= 1 << (off % cellSize / blockSize); n < blockSize {
				clear(cl.data[start%cellSize:][:blockSize])
			}
		}
		if cl != nil {
			copy(cl.data[off%cellSize:], p[:n])
		}
	}
}

// cellMemory keeps small files from making much garbage.
var cellMemory = sync.Pool{New: func() any { return new([cellSize]byte) }}

// add returns an empty cell of a file. c.mu is held.
func (c *Cache) add(f *File, index int64) *cell {
	if len(c.cells) == c.maxCells {
		c.remove(c.cells[c.random.IntN(len(c.cells))])
	}
	cl := &cell{file: f, index: index, data: cellMemory.Get().(*[cellSize]byte)}
	cl.slot, c.cells, f.cells[index] = len(c.cells), append(c.cells, cl), cl
	return cl
}

// remove needs c.mu.
func (c *Cache) remove(cl *cell) {
	last := len(c.cells) - 1
	c.cells[last].slot, c.cells[cl.slot] = cl.slot, c.cells[last]
	c.cells[last], c.cells = nil, c.cells[:last]
	delete(cl.file.cells, cl.index)
	cellMemory.Put(cl.data)
}
