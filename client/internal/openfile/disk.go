package openfile

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/client/internal/diskcache"
	"github.com/distrifs/distrifs/client/internal/readahead"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

// This file puts the disk cache between the read-ahead and the chunkservers. Package diskcache
// explains why that is safe.

// askInterval limits the requests for an offer that the master withholds.
const askInterval = time.Second

// offer returns the key of the file's present data, or nil. It asks the master if the lease came
// without one, as it does for a file that this client has written.
func (i *Inode) offer(ctx context.Context, interval time.Duration) *diskcache.Key {
	key, ask := i.Offer(i.id)
	if ask && i.mayAsk(interval) {
		if attr, err := i.Master.GetAttr(ctx, i.id); err == nil { // otherwise the read does without
			i.table.Merge(attr)
			key, _ = i.Offer(i.id)
		}
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if key == nil || key.Change != i.attr.Change || i.isDirty() {
		return nil
	}
	return key
}

func (i *Inode) mayAsk(interval time.Duration) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.isDirty() || time.Since(i.askedAt) < interval {
		return false
	}
	i.askedAt = time.Now()
	return true
}

// stillOffered reports whether data that was fetched since offer returned key belongs to that key.
func (t *Table) stillOffered(key *diskcache.Key) bool {
	now, _ := t.cfg.Offer(key.Inode)
	return now == key
}

// loadThroughDisk is Load, without dirty data, for a client with a disk cache.
func (i *Inode) loadThroughDisk(ctx context.Context, p []byte, off int64) error {
	key := i.offer(ctx, askInterval)
	if key == nil || off+int64(len(p)) > key.Size {
		i.Disk.Missed(len(p))
		return i.fetch(ctx, p, off)
	}
	return eachFrame(ctx, off, len(p), withinPiece, func(ctx context.Context, at int64, n int) error {
		part := p[at-off:][:n]
		if i.Disk.Read(ctx, key, part, at) {
			return nil
		}
		blocks, start, err := i.fetchBlocks(ctx, key, at, n)
		if err != nil {
			return err
		}
		if copy(part, blocks.Bytes[at-start:]); i.table.stillOffered(key) {
			i.Disk.Put(key, blocks, start)
		} else {
			blocks.Release()
		}
		return nil
	})
}

// fetchBlocks reads the whole blocks around a range from the chunkservers.
func (i *Inode) fetchBlocks(ctx context.Context, key *diskcache.Key, off int64, n int) (blocks *pipeline.Buffer, start int64, err error) {
	start, end := key.Align(off, n)
	blocks = pipeline.GetBuffer(int(end - start))
	if err := i.readFrame(ctx, blocks.Bytes, start); err != nil {
		blocks.Release()
		return nil, 0, err
	}
	i.Disk.Missed(len(blocks.Bytes))
	return blocks, start, nil
}

// prefetchKey returns the key for a small file that is about to be prefetched, or nil.
func (t *Table) prefetchKey(c readahead.Candidate) *diskcache.Key {
	if t.cfg.Disk == nil {
		return nil
	}
	if key, _ := t.cfg.Offer(c.Inode); key != nil && key.Size == c.Size && c.Size > 0 {
		return key
	}
	return nil
}

// prefetchFromDisk fetches the files that the disk cache has, and returns the others.
func (t *Table) prefetchFromDisk(files []prefetch) []prefetch {
	syncx.Each(files, readParallel, func(k int, f prefetch) {
		if f.key != nil && t.cfg.Disk.Read(t.cfg.Background, f.key, f.data, 0) {
			f.Fetched(true)
			files[k].File = nil
		}
	})
	return slices.DeleteFunc(files, func(f prefetch) bool { return f.File == nil })
}

// keepPrefetched stores a small file that was prefetched from a chunkserver. key may be nil.
func (t *Table) keepPrefetched(key *diskcache.Key, data []byte) {
	if t.cfg.Disk.Missed(len(data)); key != nil && t.stillOffered(key) {
		blocks := pipeline.GetBuffer(len(data))
		copy(blocks.Bytes, data)
		t.cfg.Disk.Put(key, blocks, 0)
	}
}

// How long WarmUp waits for an offer. After a failover there is no lease until the session has
// resumed and absent writers are back. An offer is withheld briefly while a dead writer is fenced.
const (
	leasePatience = 15 * time.Second
	offerPatience = 500 * time.Millisecond
	offerPoll     = 100 * time.Millisecond
)

// awaitOffer is offer for a caller that cannot do without.
func (i *Inode) awaitOffer(ctx context.Context) (*diskcache.Key, error) {
	for left := leasePatience; ; left -= offerPoll {
		if key := i.offer(ctx, 0); key != nil || left <= 0 || !i.Cache.Enabled() {
			return key, nil
		}
		if i.Cache.Lease(i.id) != nil {
			left = min(left, offerPatience)
		}
		if err := syncx.Sleep(ctx, offerPoll); err != nil {
			return nil, err
		}
		if _, err := i.freshSize(ctx); err != nil { // which asks for a lease
			return nil, err
		}
	}
}

// WarmUp brings a range into the disk cache, and returns how much of it is there and how much of that
// was fetched. Without load it only counts what was not evicted since. It fails with Busy if the
// file is not offered, and with NoSpace for any failure of the cache.
func (h *Handle) WarmUp(ctx context.Context, off, n int64, load bool) (cached, fetched int64, err error) {
	i := h.ino
	if err := h.checkReadable("warm up"); err != nil {
		return 0, 0, err
	}
	if size, err := i.freshSize(ctx); err != nil || off >= size {
		return 0, 0, err
	}
	changing := proto.E(proto.Busy, "", "", "it is open for writing, or being changed")
	key, err := i.awaitOffer(ctx)
	if key == nil {
		return 0, 0, cmp.Or(err, error(changing))
	}
	var present, added atomic.Int64
	err = eachFrame(ctx, off, int(max(0, min(n, key.Size-off))), withinPiece, func(ctx context.Context, at int64, n int) error {
		switch {
		case !load && !i.Disk.Has(key, at):
			return nil
		case load && !i.Disk.Verify(ctx, key, at, n):
			blocks, start, err := i.fetchBlocks(ctx, key, at, n)
			if err != nil {
				return err
			}
			if !i.table.stillOffered(key) {
				blocks.Release()
				return changing
			}
			if err := i.Disk.Store(ctx, key, blocks, start); err != nil {
				return proto.E(proto.NoSpace, "", "", "the disk cache takes no data: "+err.Error())
			}
			added.Add(int64(n))
		}
		present.Add(int64(n))
		return nil
	})
	return present.Load(), added.Load(), err
}
