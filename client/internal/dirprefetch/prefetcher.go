package dirprefetch

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/internal/waits"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	maxPages       = 16 // prefetched pages, buffered or in flight
	attrAttempts   = 4  // how often a page is read again for missing attributes
	fewMissingAttr = 16 // one entry in so many may be left to an individual lookup
)

// Source reads metadata from the master and stores it in the cache.
type Source interface {
	ReadPage(ctx context.Context, cred fstypes.Cred, req *pb.ReadDirRequest) (fstypes.DirPage, error)
	GetAttr(ctx context.Context, ino proto.InodeID) (fstypes.Attr, error)
	// TryAcquire requests an exclusive lease unless another client is using the inode.
	TryAcquire(ctx context.Context, ino proto.InodeID) (attr fstypes.Attr, granted bool)
	// CachedAttrs sets the attributes of entries from the cache, and counts those left nil.
	CachedAttrs(entries []fstypes.DirEntry) (missing int)
}

// Stats counts prefetches and their outcome.
type Stats struct {
	Entries, EntriesWasted int // read by stat-ahead; wasted if another client held the lease
	Listings, ListingHits  int // of directories ahead of a walk
	Pages, PageHits        int // of long listings
}

// Prefetcher sends the planner's requests. It is safe for concurrent use. A failed prefetch is not
// reported: the caller's own request will meet the same error.
type Prefetcher struct {
	plan       *planner
	source     Source
	background func(task func(context.Context))

	mu             sync.Mutex
	pages          []*pendingPage // oldest first
	issued, served int
}

// pendingPage is the prefetched next page of a long listing.
type pendingPage struct {
	key     pageKey
	version fstypes.DirVersion // of the directory before the request

	ready chan struct{} // closed once page or err is set
	page  fstypes.DirPage
	err   error
	waits waits.Log
}

type pageKey struct {
	dir    proto.InodeID
	cookie uint64
	attrs  bool
}

// New returns a Prefetcher. background runs a task in a goroutine, until the client closes.
func New(cache Cache, source Source, background func(task func(context.Context))) *Prefetcher {
	return &Prefetcher{plan: newPlanner(cache, time.Now), source: source, background: background}
}

// Stats returns the counters.
func (p *Prefetcher) Stats() (s Stats) {
	s.Listings, s.ListingHits = p.plan.cache.PrefetchedListings()
	p.plan.mu.Lock()
	s.Entries, s.EntriesWasted = p.plan.entries, p.plan.wastedEntries
	p.plan.mu.Unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	s.Pages, s.PageHits = p.issued, p.served
	return s
}

// BeforeLookup is called on a lookup miss. If it returns true, try the cache again.
func (p *Prefetcher) BeforeLookup(ctx context.Context, dir proto.InodeID) bool {
	return p.readBatch(ctx, p.plan.beforeLookup(dir), "")
}

// AfterLookup is called when the master has answered a lookup.
func (p *Prefetcher) AfterLookup(ctx context.Context, dir proto.InodeID, name string, found bool) {
	kind := missAbsent
	if found {
		kind = missFound
	}
	p.readBatch(ctx, p.plan.missed(dir, kind), name)
}

// BeforeRemove is called when an entry cannot be removed locally. If it returns true, try again.
func (p *Prefetcher) BeforeRemove(ctx context.Context, dir proto.InodeID) bool {
	return p.readBatch(ctx, p.plan.beforeRemove(dir), "")
}

// BeforeSetAttr is called before the attributes of an inode are changed.
func (p *Prefetcher) BeforeSetAttr(ctx context.Context, ino proto.InodeID, change metacache.AttrChange) {
	if req := p.plan.beforeSetAttr(change); req != nil {
		_, _ = p.source.ReadPage(ctx, fstypes.Cred{}, req)
		p.plan.sweepDone(ino)
	}
}

// AfterLocalRemove is called when an entry was removed locally.
func (p *Prefetcher) AfterLocalRemove(dir proto.InodeID) { p.plan.removedLocally(dir) }

// AfterRemove is called when the master has removed an entry or moved it away.
func (p *Prefetcher) AfterRemove(ctx context.Context, dir proto.InodeID) {
	if p.plan.mutated(dir) {
		p.source.TryAcquire(ctx, dir)
	}
	p.readBatch(ctx, p.plan.missed(dir, missMutation), "")
}

// AfterCreate is called when the master has added an entry.
func (p *Prefetcher) AfterCreate(ctx context.Context, dir proto.InodeID) {
	if !p.plan.mutated(dir) {
		return
	}
	if attr, granted := p.source.TryAcquire(ctx, dir); granted {
		if req := p.plan.acquired(&attr); req != nil {
			_, _ = p.source.ReadPage(ctx, fstypes.Cred{}, req)
		}
	}
}

// readBatch sends a stat-ahead request, if there is one, and reports whether it succeeded.
func (p *Prefetcher) readBatch(ctx context.Context, req *pb.ReadDirRequest, missed string) bool {
	if req == nil {
		return false
	}
	page, err := p.source.ReadPage(ctx, fstypes.Cred{}, req)
	p.plan.batchDone(proto.InodeID(req.Inode), missed, &page, err)
	return err == nil
}

// ReadDir returns a page of a listing that is not cached, and prefetches what follows it.
func (p *Prefetcher) ReadDir(ctx context.Context, cred fstypes.Cred, dir proto.InodeID, cookie uint64, want fstypes.ListAttrs) (fstypes.DirPage, error) {
	attrs := want != fstypes.NoAttrs
	root := cred.UID == 0 // pages are prefetched as root, so only root may have them
	if root {
		if page, ok := p.takePage(ctx, pageKey{dir, cookie, attrs}); ok {
			p.plan.listedWithout(dir, cookie, withoutAttr(page.Entries))
			p.fetchPage(nextPage(dir, &page, want))
			return page, nil
		}
	}
	page, err := p.source.ReadPage(ctx, cred, p.plan.list(dir, cookie, want))
	if err != nil {
		return fstypes.DirPage{}, err
	}
	p.plan.listedWithout(dir, cookie, withoutAttr(page.Entries))
	if root && cookie == 0 { // a caller that starts in the middle may do so again and again
		p.fetchPage(nextPage(dir, &page, want))
	}
	return page, nil
}

// fetchPage starts a request, if there is one. A full buffer drops its oldest finished page.
func (p *Prefetcher) fetchPage(req *pb.ReadDirRequest) {
	if req == nil {
		return
	}
	key := pageKey{proto.InodeID(req.Inode), req.Cookie, req.Attrs}
	next := &pendingPage{key: key, version: p.plan.cache.Dir(key.dir).Version, ready: make(chan struct{})}
	if next.version == (fstypes.DirVersion{}) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.pages) == maxPages {
		oldest := slices.IndexFunc(p.pages, func(page *pendingPage) bool { return syncx.IsClosed(page.ready) })
		if oldest < 0 {
			return
		}
		p.pages = slices.Delete(p.pages, oldest, oldest+1)
	}
	p.pages = append(p.pages, next)
	p.issued++
	p.background(func(ctx context.Context) {
		defer close(next.ready)
		next.page, next.err = p.source.ReadPage(waits.With(ctx, &next.waits), fstypes.Cred{}, req)
	})
}

// takePage returns a prefetched page if it is as good as a new one.
func (p *Prefetcher) takePage(ctx context.Context, key pageKey) (page fstypes.DirPage, ok bool) {
	p.mu.Lock()
	at := slices.IndexFunc(p.pages, func(next *pendingPage) bool { return next.key == key })
	if at < 0 {
		p.mu.Unlock()
		return page, false
	}
	next := p.pages[at]
	p.pages = slices.Delete(p.pages, at, at+1)
	p.mu.Unlock()
	if !syncx.IsClosed(next.ready) {
		defer waits.Of(ctx).BeginFunc(next.waits.Longest).End()
	}
	select {
	case <-next.ready:
	case <-ctx.Done():
		return page, false
	}
	if next.err != nil || p.plan.cache.Dir(key.dir).Version != next.version {
		return page, false
	}
	page = next.page
	if key.attrs && !WorthServing(len(page.Entries), p.source.CachedAttrs(page.Entries)) {
		return page, false
	}
	fstypes.SetVersion(&page, next.version)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.served++
	return page, true
}

// WorthServing reports whether a cached page that lacks the attributes of some entries is still
// cheaper than a new one.
func WorthServing(entries, missingAttrs int) bool { return missingAttrs <= entries/4 }

// FetchAttrs fills in attributes that a page came without because another client held exclusive
// leases. One request recalls them all, which is much faster than a lookup and a recall for each.
// Entries whose leases are not returned by the last attempt stay without attributes.
func (p *Prefetcher) FetchAttrs(ctx context.Context, dir proto.InodeID, entries []fstypes.DirEntry) error {
	for attempt := range attrAttempts {
		if p.source.CachedAttrs(entries) <= len(entries)/fewMissingAttr {
			return nil
		}
		if attempt > 0 { // recalls are processed in order: once the last is done, most are
			_, err := p.source.GetAttr(ctx, lastWithoutAttr(entries))
			if err != nil && proto.KindOf(err) != proto.Stale {
				return err
			}
		}
		req := &pb.ReadDirRequest{
			Inode: uint64(dir), Cookie: entries[0].Cookie - 1, MaxEntries: uint32(len(entries)),
			Attrs: true, Recall: true, Wait: true,
		}
		if _, err := p.source.ReadPage(ctx, fstypes.Cred{}, req); err != nil {
			return err
		}
	}
	p.source.CachedAttrs(entries)
	return nil
}

func withoutAttr(entries []fstypes.DirEntry) (n int) {
	for i := range entries {
		if entries[i].Attr == nil {
			n++
		}
	}
	return n
}

func lastWithoutAttr(entries []fstypes.DirEntry) (ino proto.InodeID) {
	for i := range entries {
		if entries[i].Attr == nil {
			ino = entries[i].Inode
		}
	}
	return ino
}
