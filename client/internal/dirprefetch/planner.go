package dirprefetch

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/client/internal/window"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Page sizes, in entries. Attributes make a page slower, so those pages are smaller.
const (
	namesPage     = 4096
	attrsPage     = 1024
	firstAttrPage = 256 // a caller is waiting for it, and the next one is prefetched
)

const (
	maxDirs       = 1 << 14 // directories with a history
	maxConsidered = 256     // directories for one request

	statAheadAfter = 2             // misses before stat-ahead starts
	maxBackoffs    = 6             // a contended batch is retried after 2, 4, ... 64 misses
	maxShared      = 1 << 14       // entries read of one directory: an eighth of all leases
	maxWanted      = 7 * maxShared // if it was listed, or if each missing entry costs a log sync
	entriesPerMiss = 16            // after a full pass, one miss in so many is not a pattern
	walkAfter      = 2             // subdirectories read before a walk is assumed
	walkSample     = 32            // prefetched listings before the hit rate is judged
	acquireAfter   = 2             // mutations at the master before a directory is acquired
	removalAfter   = 3             // modified directories before a tree removal is assumed
	seriesGap      = time.Second   // the longest pause within a tree removal, a sweep or a walk
)

var (
	statAheadWindow = window.Doubling[int]{Min: 64, Max: attrsPage} // entries
	walkWindow      = window.Doubling[int]{Min: 4, Max: 64}         // directories
	removalWindow   = window.Doubling[int]{Min: removalAfter, Max: walkWindow.Max}
)

// Cache is the planner's view of the metadata cache.
type Cache interface {
	// Dir describes what is cached of a directory.
	Dir(ino proto.InodeID) metacache.DirState
	// HoldsExclusive reports whether the client has an exclusive lease on an inode.
	HoldsExclusive(ino proto.InodeID) bool
	// PrefetchedListings counts the listings that were cached without being asked for, and those
	// of them that were used later.
	PrefetchedListings() (cached, used int)
}

// planner holds the access history. Each event method returns the request to send, or nil.
type planner struct {
	cache Cache
	now   func() time.Time

	mu      sync.Mutex
	dirs    *simplelru.LRU[proto.InodeID, *history]
	walk    walk
	removal removal
	sweep   sweep

	entries, wastedEntries int // read by stat-ahead; of those, without the wanted lease
}

// history is what happened in one directory under one lease.
type history struct {
	generation uint64
	resets     uint32 // DirState.Resets when scan began
	mutations  int    // at the master, since the directory was last acquired
	scan       scan
}

// scan is the progress of stat-ahead through a directory.
type scan struct {
	misses    int    // negative while backing off
	cookie    uint64 // where the next batch starts
	size      int    // of the last batch
	read      int    // entries so far, less those removed locally
	backoffs  int    // consecutive contended batches
	exclusive bool
	inFlight  bool
	failed    bool
	takenOver bool // it was requested as part of a tree removal
	listed    bool // a caller has listed entries from cookie on, and got them without attributes
	inOrder   bool // the last batch had the name that missed, so the caller follows the listing
}

// walk is the progress through a tree.
type walk struct {
	steps        int // subdirectories read from the master
	size         int // directories prefetched with the last one
	cached, used int // Cache.PrefetchedListings when the walk began

	withheld int       // lookups of entries that a listing had brought without attributes
	at       time.Time // of the last such lookup, or of a listing that recalled because of them
}

// removal detects a series of modified directories.
type removal struct {
	dirs int
	last proto.InodeID
	at   time.Time
	size int // directories taken over with the last one
}

func newPlanner(cache Cache, now func() time.Time) *planner {
	dirs, _ := simplelru.NewLRU[proto.InodeID, *history](maxDirs, nil) // the size is positive
	return &planner{cache: cache, now: now, dirs: dirs}
}

// history returns the history of a directory. It starts over with each lease, and the scan
// does whenever the cache has dropped the entries, unless the caller is working through them. The
// files' own leases then cover those that were read. p.mu is held.
func (p *planner) history(dir proto.InodeID, state *metacache.DirState) *history {
	h, _ := p.dirs.Get(dir)
	switch {
	case h != nil && (h.scan.inOrder || h.scan.listed && h.generation != state.Generation):
		if h.generation != state.Generation {
			h.mutations = 0
		}
		h.generation, h.resets = state.Generation, state.Resets
	case h == nil || h.generation != state.Generation:
		h = &history{generation: state.Generation, resets: state.Resets}
		p.dirs.Add(dir, h)
	case h.resets != state.Resets:
		h.resets, h.scan = state.Resets, scan{misses: h.scan.misses}
	}
	return h
}

// idleScan returns the scan of a directory if another batch may be read now. p.mu is held.
func (p *planner) idleScan(dir proto.InodeID, state *metacache.DirState) *scan {
	if h, ok := p.dirs.Peek(dir); !state.Cacheable && !(ok && h.scan.listed && state.Leasing) {
		return nil
	}
	if s := &p.history(dir, state).scan; !s.inFlight {
		return s
	}
	return nil
}

// beforeLookup handles a lookup that is about to go to the master. A walk that enters a directory
// will ask for more of its entries, so they are read instead.
func (p *planner) beforeLookup(dir proto.InodeID) *pb.ReadDirRequest {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.walk.steps < walkAfter {
		return nil
	}
	state := p.cache.Dir(dir)
	s := p.idleScan(dir, &state)
	if s == nil || state.Exclusive || state.HasEntries || s.misses != 0 || !p.cache.Dir(state.Parent).Listed {
		return nil
	}
	s.misses = statAheadAfter
	return p.nextBatch(dir, state.Parent, s)
}

// miss is a kind of operation on an entry that went to the master.
type miss int

const (
	missFound miss = iota
	missAbsent
	missMutation // a removal or rename
)

// missed handles an operation that went to the master. Without a lease on the directory, a batch
// saves only lookups of names that exist.
func (p *planner) missed(dir proto.InodeID, kind miss) *pb.ReadDirRequest {
	p.mu.Lock()
	defer p.mu.Unlock()
	state := p.cache.Dir(dir)
	if kind == missFound && state.Listed {
		p.walk.withheld, p.walk.at = p.withheld()+1, p.now()
	}
	s := p.idleScan(dir, &state)
	if s == nil || state.Single || kind == missMutation && !state.Exclusive || kind == missAbsent && !state.Cacheable {
		return nil
	}
	if s.exclusive != state.Exclusive { // contention under the other kind of lease means nothing
		*s = scan{misses: max(s.misses, 0), exclusive: state.Exclusive, takenOver: s.takenOver, listed: s.listed}
	}
	enough := !s.inOrder && (s.read >= maxWanted || s.read >= maxShared && !s.exclusive && !s.listed)
	if s.misses++; s.misses < statAheadAfter || s.failed || enough {
		return nil
	}
	return p.nextBatch(dir, state.Parent, s)
}

func (p *planner) nextBatch(dir, parent proto.InodeID, s *scan) *pb.ReadDirRequest {
	s.size, s.inFlight = statAheadWindow.Next(s.size), true
	req := &pb.ReadDirRequest{
		Inode: uint64(dir), Cookie: s.cookie, MaxEntries: uint32(s.size),
		Attrs: true, Alone: s.exclusive, Recall: true, Wait: true,
	}
	if s.cookie == 0 && !s.exclusive && p.step(req, parent) { // lookups can walk a tree too
		req.MaxEntries = attrsPage
	}
	return req
}

// beforeRemove handles a removal that is about to go to the master. During a tree removal it
// requests the directory and its entries exclusively instead.
func (p *planner) beforeRemove(dir proto.InodeID) *pb.ReadDirRequest {
	p.mu.Lock()
	defer p.mu.Unlock()
	state := p.cache.Dir(dir) // it may be exclusive already, as an entry of its parent
	if !p.removingTree() || !state.Acquirable {
		return nil
	}
	s := p.idleScan(dir, &state)
	if s == nil || s.takenOver {
		return nil
	}
	p.removal.at = p.now()
	*s = scan{inFlight: true, exclusive: true, takenOver: true}
	req := &pb.ReadDirRequest{Inode: uint64(dir), MaxEntries: firstAttrPage, Attrs: true, Alone: true, Recall: true, Wait: true}
	// As many directories as it has passed, so that a wrong guess at most doubles its cost.
	p.removal.size = removalWindow.Next(p.removal.size)
	if req.Also = p.notTakenOver(dir, p.removal.size, p.around); len(req.Also) > 0 {
		req.MaxEntries = attrsPage
	}
	return req
}

// batchDone takes the outcome of a request from beforeLookup, missed or beforeRemove. missed is the
// name that caused it, or empty.
func (p *planner) batchDone(dir proto.InodeID, missed string, page *fstypes.DirPage, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	state := p.cache.Dir(dir)
	s := &p.history(dir, &state).scan
	s.inFlight = false
	s.inOrder = missed != "" && slices.ContainsFunc(page.Entries, func(e fstypes.DirEntry) bool { return e.Name == missed })
	n, contended := len(page.Entries), 0
	for i := range page.Entries {
		if e := &page.Entries[i]; e.Attr == nil || s.exclusive && !p.cache.HoldsExclusive(e.Inode) {
			contended++
		}
	}
	p.entries, p.wastedEntries = p.entries+n, p.wastedEntries+contended
	// The request recalled the contended entries. Reading the batch again pays if the misses on
	// them would outnumber the misses that the next backoff waits for.
	retryPays := 0 < s.backoffs && s.backoffs < maxBackoffs && contended > 2<<s.backoffs
	switch {
	case err != nil:
		s.failed, s.listed = true, false
	case contended > n/2 || retryPays:
		s.size, s.backoffs = s.size/2, min(s.backoffs+1, maxBackoffs)
		s.misses = statAheadAfter - 1<<s.backoffs
	case page.End || n == 0: // further misses mean that leases were lost: start over, after a while
		*s = scan{misses: -(s.read + n) / entriesPerMiss, exclusive: s.exclusive, takenOver: s.takenOver}
	default:
		s.cookie, s.read, s.backoffs = page.Entries[n-1].Cookie, s.read+n, 0
	}
}

// listedWithout handles a page that a caller got after a cookie, with so many entries that lack
// attributes. If it looks them up, stat-ahead starts there.
func (p *planner) listedWithout(dir proto.InodeID, cookie uint64, missing int) {
	if missing <= statAheadAfter {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	state := p.cache.Dir(dir)
	if s := &p.history(dir, &state).scan; !s.inFlight && !s.exclusive && (cookie == 0 || !s.listed) {
		*s = scan{listed: true, cookie: cookie}
	}
}

// removedLocally handles a removal that did not need the master.
func (p *planner) removedLocally(dir proto.InodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.removingTree() {
		p.removal.at = p.now()
	}
	if h, ok := p.dirs.Peek(dir); ok {
		h.scan.read = max(h.scan.read-1, 0)
	}
}

// removingTree needs p.mu.
func (p *planner) removingTree() bool {
	return p.removal.dirs >= removalAfter && p.now().Sub(p.removal.at) <= seriesGap
}

// mutated handles a change of a directory's entries at the master, and reports whether to request
// an exclusive lease on the directory.
func (p *planner) mutated(dir proto.InodeID) (acquire bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if state := p.cache.Dir(dir); state.Acquirable && !state.Exclusive {
		// If all entries are known, this client has probably listed or created the directory.
		h := p.history(dir, &state)
		if h.mutations++; h.mutations < acquireAfter && (!state.Complete || state.Counted) {
			return false
		}
		h.mutations, acquire = 0, true
	}
	r, now := &p.removal, p.now()
	if now.Sub(r.at) > seriesGap {
		r.dirs, r.size = 0, 0
	}
	if dir != r.last {
		r.dirs++
	}
	r.last, r.at = dir, now
	return acquire
}

// acquired handles an exclusive lease on a directory in which entries are being created. A local
// create must know that its name is absent, so all names are read.
func (p *planner) acquired(dir *fstypes.Attr) *pb.ReadDirRequest {
	if dir.Size > namesPage || p.cache.Dir(dir.Inode).Complete {
		return nil
	}
	return &pb.ReadDirRequest{Inode: uint64(dir.Inode), MaxEntries: namesPage}
}

// list returns the request for a page that a caller wants.
func (p *planner) list(dir proto.InodeID, cookie uint64, want fstypes.ListAttrs) *pb.ReadDirRequest {
	attrs, all := want != fstypes.NoAttrs, want == fstypes.AllAttrs
	req := &pb.ReadDirRequest{Inode: uint64(dir), Cookie: cookie, MaxEntries: pageSize(attrs), Attrs: attrs, Recall: all, Wait: all}
	if cookie != 0 {
		return req
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	req.Alone = p.removingTree()
	state := p.cache.Dir(dir)
	switch walking := p.step(req, state.Parent); {
	case !attrs:
	case !walking:
		req.MaxEntries = firstAttrPage
	case !all && p.withheld() >= statAheadAfter: // the lookups would follow here too
		req.Recall, req.Wait, req.SpareOpen = true, true, true
		req.Alone = req.Alone && p.removal.size > 0 // creates alone justify no recall of readers
		p.walk.at = p.now()
	}
	return req
}

// withheld counts the present walk's lookups of listed entries. p.mu is held.
func (p *planner) withheld() int {
	if p.now().Sub(p.walk.at) > seriesGap {
		return 0
	}
	return p.walk.withheld
}

// nextPage returns the request for the page after one that a caller got.
func nextPage(dir proto.InodeID, page *fstypes.DirPage, want fstypes.ListAttrs) *pb.ReadDirRequest {
	n, attrs := len(page.Entries), want != fstypes.NoAttrs
	if page.End || n == 0 {
		return nil
	}
	return &pb.ReadDirRequest{
		Inode: uint64(dir), Cookie: page.Entries[n-1].Cookie,
		MaxEntries: window.Doubling[uint32]{Max: pageSize(attrs)}.Next(uint32(n)),
		Attrs:      attrs, Recall: want == fstypes.AllAttrs, Wait: want == fstypes.AllAttrs,
	}
}

func pageSize(attrs bool) uint32 {
	if attrs {
		return attrsPage
	}
	return namesPage
}

// step counts the first read of a directory as a step of a walk. It adds the directories that the
// walk will reach next to the request, and reports whether there are any. p.mu is held.
func (p *planner) step(req *pb.ReadDirRequest, parent proto.InodeID) bool {
	up, w := p.cache.Dir(parent), &p.walk
	if !up.Listed {
		return false
	}
	allCached, allUsed := p.cache.PrefetchedListings()
	cached, used := allCached-w.cached, allUsed-w.used
	if cached >= walkSample && 4*used < cached { // this was no walk
		*w, cached, used = walk{cached: allCached, used: allUsed}, 0, 0
	}
	if w.steps++; w.steps < walkAfter {
		return false
	}
	if w.size > 0 {
		req.Deep = uint32(walkWindow.Next(w.size))
	}
	if 2*used >= cached {
		w.size = walkWindow.Next(w.size)
	}
	p.addUnlisted(req, after(up.Subdirs, proto.InodeID(req.Inode)))
	for _, sibling := range after(p.cache.Dir(up.Parent).Subdirs, parent) {
		if len(req.Also) >= w.size {
			break
		}
		p.addUnlisted(req, p.cache.Dir(sibling).Subdirs)
	}
	return len(req.Also) > 0 || req.Deep > 0
}

// addUnlisted adds directories without a current listing to a request, up to the walk's window.
func (p *planner) addUnlisted(req *pb.ReadDirRequest, dirs []proto.InodeID) {
	for _, dir := range dirs {
		if len(req.Also) >= p.walk.size {
			return
		}
		if state := p.cache.Dir(dir); !state.ListingCurrent && !state.Uncacheable {
			req.Also = append(req.Also, uint64(dir))
		}
	}
}

// after returns the next directories after one, or the first if it is not among them.
func after(dirs []proto.InodeID, dir proto.InodeID) []proto.InodeID {
	dirs = dirs[slices.Index(dirs, dir)+1:]
	return dirs[:min(len(dirs), maxConsidered)]
}
