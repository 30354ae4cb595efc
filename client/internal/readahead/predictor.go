package readahead

import (
	"maps"
	"slices"
	"sync"
	"syscall"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/window"
	"github.com/distrifs/distrifs/proto"
)

const (
	maxFileSize = 64 << 10 // larger files are not prefetched
	maxSkips    = 2        // files that a sequence may leave out at a time
	maxBetween  = 64       // opens of other files between two of a sequence
	sortAfter   = 3        // opens out of listing order before the order of names is tried
	maxSorted   = 1 << 14  // entries of a directory that is sorted
	maxFiles    = 1 << 16
	maxDirs     = 1 << 12
)

// filesAhead is how many files are fetched after the one that is opened.
var filesAhead = window.Doubling[uint8]{Min: 2, Max: 32}

// Cache is what a Predictor needs of the metadata cache.
type Cache interface {
	// StableGeneration identifies the valid lease on an inode, unless it is being recalled.
	StableGeneration(proto.InodeID) (generation uint64, ok bool)
	// Prefetchable describes a regular file whose attributes are cached under such a lease. first
	// is a hole if the location of the first chunk did not come with them.
	Prefetchable(proto.InodeID) (generation, size uint64, first chunkmap.First, ok bool)
	// Entries returns all entries of a directory if they are cached and no more than limit.
	Entries(dir proto.InodeID, limit int) (entries map[string]proto.InodeID, ok bool)
}

// Candidate is a small file that will probably be read soon.
type Candidate struct {
	Inode      proto.InodeID
	Generation uint64
	Size       int64
	First      chunkmap.First
}

// Predictor detects files that are opened in the order of their directory's listing or of their
// names. It names a file at most once per lease, and not after the file was opened, because the
// kernel then has its pages.
type Predictor struct {
	cache Cache

	mu    sync.Mutex
	files *simplelru.LRU[proto.InodeID, *listedFile]
	dirs  *simplelru.LRU[proto.InodeID, *listedDir]
	opens uint32 // so far
}

type listedFile struct {
	dir, next proto.InodeID // next is the following file in dir; 0: unknown
	usedUnder uint64        // lease generation under which it was opened or prefetched
	primedAt  uint32        // Predictor.opens when a file shortly before it was opened
	window    uint8         // files to fetch when it is opened; 0: it is in no sequence
	covered   uint8         // files after it that were considered already
}

type listedDir struct {
	cookie uint64        // of the last entry listed
	last   proto.InodeID // the last file up to there
	strays int           // opens outside any sequence; negative once the directory is sorted
}

// NewPredictor returns a Predictor that knows no directory yet.
func NewPredictor(cache Cache) *Predictor {
	p := &Predictor{cache: cache}
	// NewLRU fails only for an invalid size.
	p.files, _ = simplelru.NewLRU[proto.InodeID, *listedFile](maxFiles, nil)
	p.dirs, _ = simplelru.NewLRU[proto.InodeID, *listedDir](maxDirs, nil)
	return p
}

// Listed records the order of the files in the page of a listing that follows cookie.
func (p *Predictor) Listed(dir proto.InodeID, cookie uint64, entries []fstypes.DirEntry) {
	p.mu.Lock()
	defer p.mu.Unlock()
	d, _ := p.dirs.Get(dir)
	var last proto.InodeID
	var previous *listedFile
	if d != nil && cookie != 0 && cookie == d.cookie {
		last = d.last
		previous, _ = p.files.Peek(last)
	}
	for k := range entries {
		if e := &entries[k]; e.Attr != nil && e.Type == syscall.S_IFREG {
			if previous != nil {
				previous.next = e.Inode
			}
			last, previous = e.Inode, p.file(e.Inode)
			previous.dir, previous.covered = dir, 0 // the files after it may have new leases
		}
	}
	if previous == nil || len(entries) == 0 {
		return
	}
	if d == nil || cookie == 0 {
		d = &listedDir{}
		p.dirs.Add(dir, d)
	}
	d.cookie, d.last = entries[len(entries)-1].Cookie, last
}

// Opened records that a file was opened for reading, and returns the files to fetch now.
func (p *Predictor) Opened(ino proto.InodeID) (fetch []Candidate) {
	generation, ok := p.cache.StableGeneration(ino)
	if !ok {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.file(ino)
	f.usedUnder = generation
	p.opens++
	if p.expire(f); f.window == 0 {
		p.stray(f.dir)
	} else if f.covered <= f.window/2 {
		fetch = p.fill(f)
	}
	for at, skips := p.after(f), 0; at != nil && skips <= maxSkips; at, skips = p.after(at), skips+1 {
		p.expire(at)
		at.window, at.primedAt = max(at.window, filesAhead.Next(f.window)), p.opens
		at.covered = max(at.covered, uint8(max(0, int(f.covered)-1-skips)))
	}
	return fetch
}

// expire takes a file out of a sequence that has stopped. p.mu is held.
func (p *Predictor) expire(f *listedFile) {
	if p.opens-f.primedAt > maxBetween {
		f.window, f.covered = 0, 0
	}
}

// file finds or creates a file's record. p.mu is held.
func (p *Predictor) file(ino proto.InodeID) *listedFile {
	f, ok := p.files.Get(ino)
	if !ok {
		f = &listedFile{}
		p.files.Add(ino, f)
	}
	return f
}

// after needs p.mu.
func (p *Predictor) after(f *listedFile) *listedFile {
	next, _ := p.files.Peek(f.next)
	return next
}

// fill returns the files in f's window that were not considered yet. p.mu is held.
func (p *Predictor) fill(f *listedFile) (fetch []Candidate) {
	for k, at := uint8(0), f; k < f.window; k++ {
		ino := at.next
		if at = p.after(at); at == nil {
			break
		}
		if k < f.covered {
			continue
		}
		f.covered++
		generation, size, first, ok := p.cache.Prefetchable(ino)
		if ok && generation != at.usedUnder && 0 < size && size <= maxFileSize {
			at.usedUnder = generation
			fetch = append(fetch, Candidate{ino, generation, int64(size), first})
		}
	}
	return fetch
}

// stray counts an open that no sequence predicted. After a few, the directory's files are linked in
// the order of their names, once per listing. p.mu is held.
func (p *Predictor) stray(dir proto.InodeID) {
	d, ok := p.dirs.Peek(dir)
	if !ok || d.strays < 0 {
		return
	}
	if d.strays++; d.strays < sortAfter {
		return
	}
	entries, ok := p.cache.Entries(dir, maxSorted)
	if !ok {
		return
	}
	d.strays = -1
	var previous *listedFile
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		if f, ok := p.files.Peek(entries[name]); ok && f.dir == dir {
			if previous != nil {
				previous.next = entries[name]
			}
			previous = f
		}
	}
}
