package readahead

import (
	"fmt"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/proto"
)

// leases is a cache in which every file is small and has a lease of one generation. Names sort as
// inode numbers do.
type leases struct {
	generation uint64
	entries    map[string]proto.InodeID
}

func (l *leases) StableGeneration(proto.InodeID) (uint64, bool) { return l.generation, true }

func (l *leases) Prefetchable(proto.InodeID) (uint64, uint64, chunkmap.First, bool) {
	return l.generation, 100, chunkmap.First{}, true
}

func (l *leases) Entries(proto.InodeID, int) (map[string]proto.InodeID, bool) { return l.entries, true }

// listed returns a Predictor that has seen files 1 to n listed with a stride, in pages of 7.
func listed(n, stride int) (*Predictor, *leases) {
	l := &leases{generation: 1, entries: map[string]proto.InodeID{}}
	p := NewPredictor(l)
	var entries []fstypes.DirEntry
	for k := range n {
		ino := proto.InodeID(1 + k*stride%n)
		l.entries[fmt.Sprintf("%04d", uint64(ino))] = ino
		entries = append(entries, fstypes.DirEntry{Inode: ino, Type: syscall.S_IFREG, Cookie: uint64(k + 3), Attr: &fstypes.Attr{}})
	}
	cookie := uint64(0)
	for page := range slices.Chunk(entries, 7) {
		p.Listed(1<<20, cookie, page)
		cookie = page[len(page)-1].Cookie
	}
	return p, l
}

// open opens files in order, and counts those that were not prefetched, and those that were.
func open(p *Predictor, n int, order func(k int) int) (misses, fetches int) {
	fetched := map[proto.InodeID]bool{}
	for k := range n {
		ino := proto.InodeID(1 + order(k))
		if !fetched[ino] {
			misses++
		}
		for _, c := range p.Opened(ino) {
			fetched[c.Inode] = true
			fetches++
		}
	}
	return misses, fetches
}

func inOrder(k int) int { return k }

func TestFilesArePrefetchedOncePerLease(t *testing.T) {
	p, l := listed(200, 1)
	if misses, fetches := open(p, 200, inOrder); misses != 2 || fetches != 198 {
		t.Errorf("%d misses, %d fetches", misses, fetches)
	}
	if _, fetches := open(p, 200, inOrder); fetches != 0 {
		t.Errorf("%d fetches under the same lease", fetches)
	}
	l.generation++
	if misses, _ := open(p, 200, inOrder); misses != 2 {
		t.Errorf("%d misses under a new lease", misses)
	}
}

func TestOrderOfNamesIsDetected(t *testing.T) {
	p, _ := listed(100, 37)
	if misses, _ := open(p, 100, inOrder); misses > sortAfter+2 {
		t.Errorf("%d misses", misses)
	}
}

func TestRandomOpensPrefetchNothing(t *testing.T) {
	p, _ := listed(500, 1)
	if _, fetches := open(p, 500, func(k int) int { return k * 31 % 500 }); fetches != 0 {
		t.Errorf("%d fetches", fetches)
	}
}

func TestUnopenedFilesAreBounded(t *testing.T) {
	const fit = maxUnopened / maxFileSize
	table, l := NewTable(1<<30, nil), &leases{generation: 1}
	var all []*File
	for k := range proto.InodeID(3 * fit) {
		all = append(all, table.Add(Candidate{Inode: k, Generation: 1, Size: maxFileSize}))
	}
	if table.bytes != maxUnopened || table.unopened.Len() != fit || table.Used() != 3*maxUnopened {
		t.Errorf("%d bytes in %d files; %d with those in flight", table.bytes, table.unopened.Len(), table.Used())
	}
	for k, f := range all {
		taken := table.Take(proto.InodeID(k), l.StableGeneration)
		if (taken == nil) != (k < 2*fit) {
			t.Fatalf("file %d: the oldest are to be evicted", k)
		} else if taken != nil {
			taken.Release()
		}
		f.Fetched(true)
	}
	if table.Used() != 0 || table.bytes != 0 {
		t.Errorf("%d bytes are used, %d unopened", table.Used(), table.bytes)
	}
}

func TestFileOfAnotherLeaseIsDropped(t *testing.T) {
	table := NewTable(10, nil)
	table.Add(Candidate{Inode: 1, Generation: 1, Size: 10}).Fetched(true)
	if table.Add(Candidate{Inode: 2, Generation: 1, Size: 1}) != nil {
		t.Error("the table exceeds its limit")
	}
	if table.Take(1, (&leases{generation: 2}).StableGeneration) != nil || table.Used() != 0 {
		t.Error("the file was kept")
	}
}

func TestReadWaitsBrieflyForAFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, p, start := NewTable(10, nil).Add(Candidate{Size: 4}), make([]byte, 2), time.Now()
		if ok, _ := f.Read(t.Context(), p, 0); ok || time.Since(start) != fileWait {
			t.Errorf("in flight: %v after %v", ok, time.Since(start))
		}
		copy(f.Data(), "data")
		f.Fetched(true)
		if ok, more := f.Read(t.Context(), p, 2); !ok || more || string(p) != "ta" {
			t.Errorf("%q, %v, %v", p, ok, more)
		}
	})
}
