package chunkmap

import (
	"log/slog"
	"math"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/distrifs/distrifs/proto"
)

const (
	minFiles       = 1 << 15 // the least capacity
	uncommittedTTL = time.Second
)

// End is the end of a range of chunk indexes that has no upper limit.
const End = math.MaxUint64

// Stamp orders a request to the master against invalidations. Take it before sending the request.
type Stamp uint64

// current is the stamp of a location that is not from a reply in flight.
const current Stamp = math.MaxUint64

// Map caches chunk locations. It is safe for concurrent use.
type Map struct {
	master       Master
	log          *slog.Logger
	maxLocations int // of all files together

	mu    sync.Mutex
	files *simplelru.LRU[proto.InodeID, *file]
	total int   // locations in all files
	clock Stamp // the last one issued
	floor Stamp // the highest file.since that was evicted
}

type file struct {
	change uint64 // Attr.Change as last seen; 0: unknown
	since  Stamp  // replies requested up to this stamp are not cached
	seen   bool   // an open has learned of every change by another client

	// Most files have one chunk, and a map takes ten times the memory of an entry.
	first    entry
	hasFirst bool
	others   map[uint64]entry
}

type entry struct {
	Location
	expires time.Time // unless committed
	since   Stamp     // replies requested up to this stamp may name the chunk that this one replaced
}

// New returns an empty Map for a client that keeps up to so many leases. It has room for more files
// than that, because an open of a file without a record drops the kernel's pages.
func New(master Master, log *slog.Logger, leases int) *Map {
	maxFiles := max(leases+leases/4, minFiles)
	m := &Map{master: master, log: log, maxLocations: maxFiles + minFiles}
	m.files, _ = simplelru.NewLRU(maxFiles, func(_ proto.InodeID, f *file) { // the size is valid
		m.total -= f.drop(0, End)
		m.floor = max(m.floor, f.since)
	})
	return m
}

// Stamp returns the stamp for a request that is about to be sent.
func (m *Map) Stamp() Stamp {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.clock++
	return m.clock
}

// Get returns a cached location, which may be a hole.
func (m *Map) Get(ino proto.InodeID, index uint64) (Location, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f, _ := m.files.Peek(ino)
	e, ok := f.get(index)
	if !ok || !e.Committed && time.Now().After(e.expires) {
		return Location{}, false
	}
	return e.Location, true
}

// Take returns a cached chunk that the caller may write to: a committed one that is not shared, or
// a fresh one, which is fresh for this caller only. Other uncommitted chunks may belong to a dead
// writer, and the master would assign a new one in their place.
func (m *Map) Take(ino proto.InodeID, index uint64) (Location, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f, _ := m.files.Peek(ino)
	e, _ := f.get(index)
	loc := e.Location
	if loc.Chunk == 0 || loc.Shared || loc.ReadOnly() || !loc.Committed && !loc.Fresh {
		return Location{}, false
	}
	if e.Fresh {
		e.Fresh = false
		f.put(index, e)
	}
	return loc, true
}

// Put caches a location that is known to be current.
func (m *Map) Put(ino proto.InodeID, index uint64, loc Location) {
	m.Fill(current, ino, index, loc)
}

// Fill caches a location from a reply, unless the file was invalidated after the request's stamp.
func (m *Map) Fill(stamp Stamp, ino proto.InodeID, index uint64, loc Location) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fill(stamp, m.use(ino), index, loc)
}

// FillFirst is FillAsOf for the first chunk.
func (m *Map) FillFirst(ino proto.InodeID, first First) {
	m.FillAsOf(first.Change, first.Stamp, ino, 0, first.Location)
}

// FillAsOf is Fill for a location that came with a change counter. It does nothing if a later state
// of the file has been seen.
func (m *Map) FillAsOf(change uint64, stamp Stamp, ino proto.InodeID, index uint64, loc Location) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f := m.use(ino)
	if m.observe(f, change, stamp); f.change == change {
		m.fill(stamp, f, index, loc)
	}
}

// Drop removes a location that did not work, unless a newer one has replaced it.
func (m *Map) Drop(ino proto.InodeID, index uint64, wrong Location) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f, _ := m.files.Peek(ino)
	if e, ok := f.get(index); ok && e.Chunk == wrong.Chunk && e.Version == wrong.Version {
		m.total -= f.drop(index, index+1)
	}
}

// Invalidate removes the locations at first <= index < end, and keeps all replies about the file
// that are in flight out of the cache.
func (m *Map) Invalidate(ino proto.InodeID, first, end uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f := m.use(ino)
	m.total -= f.drop(first, end)
	f.since = m.clock
}

// Forget removes the cached locations of a file, and leaves the replies in flight alone.
func (m *Map) Forget(ino proto.InodeID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if f, ok := m.files.Peek(ino); ok {
		m.total -= f.drop(0, End)
	}
}

// Observe records a file's change counter from a reply, and reports whether it is the one seen
// last. A higher one means that another client changed the file: its locations are dropped, as are
// replies requested before this one.
func (m *Map) Observe(ino proto.InodeID, change uint64, stamp Stamp) (same bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.observe(m.use(ino), change, stamp)
}

// ObserveAtOpen is Observe for an open. It also reports whether no other client has changed the
// file since the last open, even if something else has observed that change first.
func (m *Map) ObserveAtOpen(ino proto.InodeID, change uint64, stamp Stamp) (same, sinceOpen bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f := m.use(ino)
	same = m.observe(f, change, stamp)
	sinceOpen, f.seen = same && f.seen, f.change == change
	return same, sinceOpen
}

// ObserveOwn records a change made by this client. If the counter rose by more than one, another
// client changed the file too, and the next Observe will say so.
func (m *Map) ObserveOwn(ino proto.InodeID, change uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if f, ok := m.files.Peek(ino); ok && f.change != 0 && change == f.change+1 {
		f.change = change
	}
}

// SetChange overwrites the change counter: with that of a new file, or with 0 if it is in doubt.
func (m *Map) SetChange(ino proto.InodeID, change uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f := m.use(ino)
	f.change, f.seen = change, change != 0
}

// use finds or creates a file's record and marks it as recently used. m.mu is held.
func (m *Map) use(ino proto.InodeID) *file {
	f, ok := m.files.Get(ino)
	if !ok {
		f = &file{}
		m.files.Add(ino, f)
		f.since = m.floor
	}
	return f
}

// observe needs m.mu.
func (m *Map) observe(f *file, change uint64, stamp Stamp) (same bool) {
	if change == f.change && change != 0 {
		return true
	}
	if change >= f.change { // otherwise a newer reply overtook this one
		f.change, f.since, f.seen = change, max(f.since, stamp-1), false
		m.total -= f.drop(0, End)
	}
	return false
}

// fill needs m.mu. f is the most recently used file, so it is the last to be evicted.
func (m *Map) fill(stamp Stamp, f *file, index uint64, loc Location) {
	if stamp <= f.since {
		return
	}
	old, had := f.get(index)
	if stamp <= old.since && old.Chunk != loc.Chunk {
		return
	}
	if had && loc.Chunk != 0 && old.Chunk == loc.Chunk {
		if old.Version > loc.Version {
			return
		}
		loc.Committed = loc.Committed || old.Committed
		loc.Shared = loc.Shared || old.Shared && old.Version == loc.Version // unsealing raises the version
		loc.Fresh = !loc.Committed && (loc.Fresh || old.Fresh)
	}
	e := entry{Location: loc, since: max(old.since, min(stamp-1, m.clock))}
	if !loc.Committed {
		e.expires = time.Now().Add(uncommittedTTL)
	}
	f.put(index, e)
	if !had {
		m.total++
	}
	for m.total > m.maxLocations && m.files.Len() > 1 {
		m.files.RemoveOldest()
	}
	if m.total > m.maxLocations {
		for victim := range f.others {
			f.since = max(f.since, f.others[victim].since)
			delete(f.others, victim)
			m.total--
			break
		}
	}
}

// get accepts a nil file.
func (f *file) get(index uint64) (e entry, ok bool) {
	switch {
	case f == nil:
	case index == 0:
		e, ok = f.first, f.hasFirst
	default:
		e, ok = f.others[index]
	}
	return e, ok
}

func (f *file) put(index uint64, e entry) {
	switch {
	case index == 0:
		f.first, f.hasFirst = e, true
	case f.others == nil:
		f.others = map[uint64]entry{index: e}
	default:
		f.others[index] = e
	}
}

func (f *file) len() int {
	if f.hasFirst {
		return 1 + len(f.others)
	}
	return len(f.others)
}

// drop removes the entries at first <= index < end and returns their number. The replies that they
// kept out stay out.
func (f *file) drop(first, end uint64) int {
	before := f.len()
	if first == 0 && end > 0 {
		f.since, f.first, f.hasFirst = max(f.since, f.first.since), entry{}, false
	}
	for index, e := range f.others {
		if first <= index && index < end {
			f.since = max(f.since, e.since)
			delete(f.others, index)
		}
	}
	if len(f.others) == 0 {
		f.others = nil // an emptied map keeps its memory
	}
	return before - f.len()
}
