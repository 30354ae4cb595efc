package client

import (
	"container/list"
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/distrifs/distrifs/internal/late"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

// Small files ahead of their reader. Programs open the files of a directory one behind the
// other, in the order of its listing, as grep does, or of their names, as a compiler does. Who has
// opened a few so has the bytes of the next ones fetched, many with one request, more each
// time: a small file costs its reader a wake-up of somebody else less then.
//
// Why they are right (G3): they are fetched under the lease of the inode, and used if that
// same lease is held (its tenure) when the file is opened: nobody else has written to it. This client
// itself has not, for whoever has the state of an inode made takes what was fetched with it, and there
// it is good until the file is written to (inode.content). What is under way is in the table, too.
//
// A file is fetched so only once under a lease, and not after it was opened: the kernel has its pages then.

const (
	aheadTable = 8 << 20               // bytes of files that nobody has opened yet
	aheadWait  = 50 * time.Millisecond // for one that is under way; then it is read as usual
)

// aheadFile is a file whose bytes are there before it is opened, or on their way.
type aheadFile struct {
	ino    proto.InodeID
	tenure uint64 // of the lease
	size   int64
	loc    location
	elem   *list.Element

	data   []byte        // all of it
	ready  chan struct{} // closed when data has been read,
	failed bool          // or has not; written before

	fetched, dropped bool // the memory is free when both are; filesAhead.mu
}

// filesAhead is the table of what nobody has opened yet. Its mu is a leaf.
type filesAhead struct {
	budget   *semaphore.Weighted // of bytes read ahead
	patience time.Duration       // aheadWait

	mu    sync.Mutex
	files map[proto.InodeID]*aheadFile
	used  list.List // of *aheadFile, the oldest first
	bytes int64
}

func newFilesAhead(budget *semaphore.Weighted) *filesAhead {
	return &filesAhead{budget: budget, patience: aheadWait, files: map[proto.InodeID]*aheadFile{}}
}

// add takes a file in, if there is memory for it. Older ones go for it.
func (t *filesAhead) add(f *aheadFile) bool {
	if !t.budget.TryAcquire(f.size) {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if old := t.files[f.ino]; old != nil {
		t.drop(t.remove(old))
	}
	for t.bytes+f.size > aheadTable {
		t.drop(t.remove(t.used.Front().Value.(*aheadFile)))
	}
	t.files[f.ino], f.elem = f, t.used.PushBack(f)
	t.bytes += f.size
	return true
}

// remove takes a file out of the table; t.mu is held.
func (t *filesAhead) remove(f *aheadFile) *aheadFile {
	t.used.Remove(f.elem)
	delete(t.files, f.ino)
	t.bytes -= f.size
	return f
}

// take takes a file out that is opened; nil: it was not fetched.
func (t *filesAhead) take(ino proto.InodeID) *aheadFile {
	t.mu.Lock()
	defer t.mu.Unlock()
	if f := t.files[ino]; f != nil {
		return t.remove(f)
	}
	return nil
}

// done is called when nobody needs a file any more that was taken.
func (t *filesAhead) done(f *aheadFile) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.drop(f)
}

// drop lets go of a file that is not in the table; t.mu is held.
func (t *filesAhead) drop(f *aheadFile) {
	f.dropped = true
	t.free(f)
}

// arrived is called when a file has been read, or has not.
func (t *filesAhead) arrived(f *aheadFile, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f.failed, f.fetched = !ok, true
	close(f.ready)
	t.free(f)
}

// free gives the memory back when nobody writes to it, nor will read it; t.mu is held.
func (t *filesAhead) free(f *aheadFile) {
	if f.fetched && f.dropped {
		t.budget.Release(f.size)
	}
}

// readFilesAhead is called when a file is opened: it has others fetched, if that pays.
func (c *Client) readFilesAhead(ino proto.InodeID) {
	var files []*aheadFile
	for _, next := range c.predictor.Opened(ino) {
		f := &aheadFile{ino: next.Inode, tenure: next.Generation, size: next.Size, loc: localLocation(next.First), ready: make(chan struct{})}
		if f.loc.chunk == 0 {
			f.loc, _ = c.locations.get(f.ino, 0)
		}
		if f.loc.committed && len(f.loc.chain) > 0 && !f.loc.silent() && c.awaitsOpen(f) {
			files = append(files, f)
		}
	}
	if len(files) > 0 {
		c.workers.Go(func() { c.fetchFiles(files) })
	}
}

// fetchFiles asks as few chunkservers as possible for files.
func (c *Client) fetchFiles(files []*aheadFile) {
	for len(files) > 0 {
		from := c.health.order(files[0].loc.chain)[0]
		var list []pipeline.ReadRequest
		var into [][]byte
		var asked, others []*aheadFile
		for _, f := range files {
			if !slices.Contains(f.loc.chain, from) {
				others = append(others, f)
				continue
			}
			list = append(list, pipeline.ReadRequest{Chunk: c.cluster.ChunkUUID(f.loc.chunk), Version: f.loc.version, From: from})
			f.data = make([]byte, f.size)
			into, asked = append(into, f.data), append(asked, f)
		}
		c.data.ReadEach(c.background, list, into, func(k, n int, err error) {
			c.ahead.arrived(asked[k], err == nil && n == len(into[k]))
		})
		files = others
	}
}

// awaitsOpen puts a file into the table, unless it is open.
func (c *Client) awaitsOpen(f *aheadFile) bool {
	c.inodesMu.Lock()
	defer c.inodesMu.Unlock()
	return c.inodes[f.ino] == nil && c.ahead.add(f)
}

// takeFetched gives what was fetched of a file whose state is made now, if it is good;
// inodesMu is held.
func (c *Client) takeFetched(ino proto.InodeID) *aheadFile {
	f := c.ahead.take(ino)
	if f == nil {
		return nil
	}
	if tenure, held := c.cache.StableGeneration(ino); held && tenure == f.tenure {
		return f
	}
	c.ahead.done(f)
	return nil
}

// readFetched fills p from what was fetched of the file ahead of its reader, as it was known
// at content.
func (i *inode) readFetched(ctx context.Context, p []byte, off int64, content uint64) bool {
	i.mu.Lock()
	f := i.fetched
	i.mu.Unlock()
	if f == nil {
		return false
	}
	good := false
	if content == 0 && off+int64(len(p)) <= f.size {
		limited := late.WithTimeout(ctx, i.c.ahead.patience)
		defer limited.End()
		good = late.Wait(limited, f.ready) == nil && !f.failed
	}
	if good {
		copy(p, f.data[off:])
	}
	if !good || off+int64(len(p)) == f.size {
		i.forgetFetched()
	}
	return good
}

// forgetFetched lets go of what was fetched of the file.
func (i *inode) forgetFetched() {
	i.mu.Lock()
	f := i.fetched
	i.fetched = nil
	i.mu.Unlock()
	if f != nil {
		i.c.ahead.done(f)
	}
}
