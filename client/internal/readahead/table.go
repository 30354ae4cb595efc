package readahead

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/distrifs/distrifs/internal/lazyctx"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/internal/waits"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

const (
	maxUnopened = 8 << 20               // bytes of prefetched files that nobody has opened yet
	fileWait    = 50 * time.Millisecond // for a file in flight; then it is read normally
	idleTime    = time.Second           // without a read; then an open file's data may make room for others
)

// Table accounts for all prefetched data of a client, and holds small files until they are opened.
type Table struct {
	limit int64
	spawn func(func())
	used  atomic.Int64 // bytes

	mu       sync.Mutex
	unopened *simplelru.LRU[proto.InodeID, *File]
	bytes    int64 // in unopened

	holdersMu sync.Mutex
	holders   map[holder]struct{}
	sweeping  bool // sweep will run
}

// holder is an open file with prefetched data, which its program may never read.
type holder interface {
	dropIfIdle()
}

func (t *Table) setHolder(h holder, holds bool) {
	t.holdersMu.Lock()
	defer t.holdersMu.Unlock()
	if holds {
		t.holders[h] = struct{}{}
	} else {
		delete(t.holders, h)
	}
}

// noteFull schedules a sweep.
func (t *Table) noteFull() {
	t.holdersMu.Lock()
	defer t.holdersMu.Unlock()
	if !t.sweeping && len(t.holders) > 0 {
		t.sweeping = true
		time.AfterFunc(idleTime, t.sweep)
	}
}

// sweep drops the data of idle files.
func (t *Table) sweep() {
	t.holdersMu.Lock()
	holders := slices.Collect(maps.Keys(t.holders))
	t.sweeping = false
	t.holdersMu.Unlock()
	for _, h := range holders {
		h.dropIfIdle()
	}
}

// NewTable returns a Table of at most limit bytes. spawn starts a background fetch.
func NewTable(limit int64, spawn func(func())) *Table {
	t := &Table{limit: limit, spawn: spawn, holders: map[holder]struct{}{}}
	// The bound is in bytes, not entries. NewLRU fails only for an invalid size.
	t.unopened, _ = simplelru.NewLRU(math.MaxInt, func(_ proto.InodeID, f *File) { t.bytes -= f.cost })
	return t
}

// Used returns the bytes that prefetched data occupies.
func (t *Table) Used() int64 { return t.used.Load() }

// buffer is data that is being fetched or has been. It starts with two references, the fetch's and
// the owner's, and is freed with the last.
type buffer struct {
	table *Table
	cost  int64
	refs  atomic.Int32
	data  []byte
	mem   *pipeline.Buffer // that data lies in, if it is pooled

	ready chan struct{} // closed when the fetch has ended
	ok    bool          // valid once ready is closed
}

// reserve initializes b, except for its data, if the table has cost bytes to spare.
func (t *Table) reserve(b *buffer, cost int64) bool {
	for {
		used := t.used.Load()
		if cost > t.limit-used {
			t.noteFull()
			return false
		}
		if t.used.CompareAndSwap(used, used+cost) {
			break
		}
	}
	b.table, b.cost, b.ready = t, cost, make(chan struct{})
	b.refs.Store(2)
	return true
}

// Fetched ends the fetch.
func (b *buffer) Fetched(ok bool) {
	b.ok = ok
	b.Release() // first, so that the reader who frees the buffer can reuse its memory at once
	close(b.ready)
}

// Release drops one reference.
func (b *buffer) Release() {
	if b.refs.Add(-1) > 0 {
		return
	}
	if b.mem != nil {
		b.mem.Release()
	}
	b.table.used.Add(-b.cost)
}

// File is the whole content of a small file. A Read may overlap Release.
type File struct {
	buffer
	generation uint64

	opened time.Time

	mu       sync.Mutex // also guards data
	released bool
}

// Release drops the data. It may be called again.
func (f *File) Release() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.released {
		f.released, f.data = true, nil
		f.table.setHolder(f, false)
		f.buffer.Release()
	}
}

func (f *File) dropIfIdle() {
	if time.Since(f.opened) >= idleTime {
		f.Release()
	}
}

// Add reserves a buffer for a file, evicting the oldest unopened ones. It returns nil if memory is
// short. Otherwise the caller fills Data and calls Fetched.
func (t *Table) Add(c Candidate) *File {
	f := &File{generation: c.Generation}
	if !t.reserve(&f.buffer, c.Size) {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if old := t.remove(c.Inode); old != nil {
		old.Release()
	}
	for t.bytes+c.Size > maxUnopened {
		_, oldest, _ := t.unopened.RemoveOldest()
		oldest.Release()
	}
	t.unopened.Add(c.Inode, f)
	t.bytes += c.Size
	return f
}

// Take removes a file that is being opened. It returns it if it was fetched under the lease that
// generation reports. The caller must Release it.
func (t *Table) Take(ino proto.InodeID, generation func(proto.InodeID) (uint64, bool)) *File {
	t.mu.Lock()
	f := t.remove(ino)
	t.mu.Unlock()
	if f == nil {
		return nil
	}
	if current, ok := generation(ino); !ok || current != f.generation {
		f.Release()
		return nil
	}
	f.opened = time.Now()
	t.setHolder(f, true)
	return f
}

// remove needs t.mu.
func (t *Table) remove(ino proto.InodeID) *File {
	f, _ := t.unopened.Peek(ino)
	t.unopened.Remove(ino)
	return f
}

// Data allocates the memory that the fetch fills.
func (f *File) Data() []byte {
	data := make([]byte, f.cost)
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.released {
		f.data = data
	}
	return data
}

// Read fills p from off if the data is there or arrives soon. more reports whether the file is
// still of use afterwards.
func (f *File) Read(ctx context.Context, p []byte, off int64) (ok, more bool) {
	end := off + int64(len(p))
	if end > f.cost {
		return false, false
	}
	if !syncx.IsClosed(f.ready) {
		defer waits.Begin(ctx, waits.Chunkserver).End()
	}
	limited := lazyctx.WithTimeout(ctx, fileWait)
	defer limited.End()
	if lazyctx.Wait(limited, f.ready) != nil || !f.ok {
		return false, false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.released {
		return false, false
	}
	copy(p, f.data[off:])
	return true, end < f.cost
}
