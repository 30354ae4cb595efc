package metacache

import (
	"cmp"
	"container/list"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"
	"golang.org/x/sync/semaphore"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/credit"
	"github.com/distrifs/distrifs/client/internal/diskcache"
	"github.com/distrifs/distrifs/client/internal/expiring"
	"github.com/distrifs/distrifs/client/internal/kernelcache"
	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// DefaultMaxLeases suits rm and find, which work on up to 100,000 entries at a time.
	DefaultMaxLeases = 1 << 17

	maxEntries = 1 << 18 // cached in all directories together

	paysAfter = 16 // local changes that outweigh acquiring and returning a directory's lease

	shared    = pb.LeaseMode_LEASE_SHARED
	exclusive = pb.LeaseMode_LEASE_EXCLUSIVE
	noLease   = pb.LeaseMode_LEASE_NONE
)

// Master is the cache's access to the master.
type Master interface {
	// Acquire requests a lease, and waits until other clients have returned conflicting ones.
	Acquire(ctx context.Context, ino proto.InodeID, mode pb.LeaseMode) (*pb.AcquireReply, error)
	// AcquireRange is Acquire of an exclusive lease, or of a range lease if other clients write too.
	AcquireRange(ctx context.Context, req *pb.AcquireRequest) (*pb.AcquireReply, error)
	// HandLocks transfers delegated locks, unless their session has ended.
	HandLocks(ctx context.Context, session proto.SessionID, ino proto.InodeID, locks []*pb.Lock) error
	// Reserve requests inodes, which then count as open.
	Reserve(ctx context.Context, req *pb.ReserveRequest) (*pb.ReserveReply, error)
	// Closed releases a reserved inode that will not be used.
	Closed(ino proto.InodeID)
	// EndKept stops keeping an open, and reports whether that has scheduled its release. It is called
	// without the cache's mutex.
	EndKept(ino proto.InodeID) bool
	// IsOpen reports whether an inode is open. It is called without the cache's mutex.
	IsOpen(ino proto.InodeID) bool
	// SendReturned signals that TakeReturned has work. It is called with the cache's mutex held.
	SendReturned()
	// AwaitReturned waits until the master has processed all that SendReturned has signaled.
	AwaitReturned(ctx context.Context) error
}

// LeaseTaker is told the attributes and the location that come with an acquired lease. It is an alias
// so that callers can declare Pin without importing this package.
type LeaseTaker = interface {
	TakeLease(attr fstypes.Attr, chunk *pb.ChunkLocation, admit func(*fstypes.Attr))
}

// Files is the owner of file data, which leases cover too.
type Files interface {
	// WriteBack writes and commits a file's dirty data, retrying until that is done or has failed
	// for good.
	WriteBack(ino proto.InodeID)
	// HasDirtyData reports whether WriteBack has left data to write or commit. Only checks call it.
	HasDirtyData(ino proto.InodeID) bool
	// Relocate invalidates a file's chunk locations, which other clients may now change.
	Relocate(ino proto.InodeID)
	// InUse reports whether a file or directory is open.
	InUse(ino proto.InodeID) bool
	// Deleted reports that a file is gone. It is called with the cache's mutex held.
	Deleted(ino proto.InodeID)
}

// Queue is the metadata write-back queue. Only Drain is called without the cache's mutex.
type Queue interface {
	// HasRoom reports whether an operation may be appended.
	HasRoom() bool
	// MasterFull reports whether the master has no memory for more metadata.
	MasterFull() bool
	Append(op *pb.ChangeBehind, after writeback.Changes) writeback.Mark
	// Expire empties the queue. It returns the operations and the sequence number before the first.
	Expire() (ops []*pb.ChangeBehind, lastDurable uint64)
	// Drain waits until all operations appended so far are durable or lost.
	Drain(ctx context.Context) error
}

// Config holds the settings and collaborators of a Cache.
type Config struct {
	Leases    bool // use leases if the master grants them
	WriteBack bool // apply mutations locally where possible
	MaxLeases int  // 0 selects the default

	// AcquireTimeout bounds the wait for a lease.
	AcquireTimeout time.Duration
	// DoubtTime is how long an inode stays uncacheable while a request that concerns it may still
	// be in flight. It must exceed the duration of one attempt.
	DoubtTime time.Duration

	Master Master
	Queue  Queue
	Locks  Locks
	Credit *credit.Book
	Now    func() time.Time // the master's wall clock
	Go     func(func())     // starts a background task
	// AwaitReleases waits until the scheduled releases of opens are done, unless that takes long.
	AwaitReleases func(context.Context)
	// NewLease, if set, is called with the cache's mutex held before a new lease covers anything.
	NewLease func(proto.InodeID)
}

// Cache is the table of leases and what is cached under them. It is safe for concurrent use.
type Cache struct {
	Offers Offers
	Sweeps Sweeps
	Kept   KeptOpens

	cfg      Config
	ctx      context.Context // of background work
	kernel   *kernelcache.Tracker
	watch    sync.Once           // starts watchExpiry
	validity chan struct{}       // tells watchExpiry that session.validUntil has changed
	slots    *semaphore.Weighted // bounds the recalls in progress
	wake     chan struct{}       // due is not empty
	enabled  atomic.Bool

	mu      sync.Mutex
	changed sync.Cond // a pin, an acquisition, a recall, the pool or the validity has changed
	session validity
	clock   uint64 // advances with each new lease and each mutation; orders them against requests

	held      map[proto.InodeID]*lease
	lru       recency
	evicting  int // leases whose eviction is in progress
	victims   victims
	spent     spentLeases
	acquiring map[proto.InodeID]*acquisition
	returned  []*pb.Returned // to be sent
	due       []func(Files)  // recalls for Run to start; at most one per lease
	recalled  uint64         // inodes, for Recalls
	turns     uint64         // recalls that were postponed
	dirs      dirIndex
	pool      pool

	rangeLeases map[proto.InodeID]*rangeLease
	searchable  *simplelru.LRU[proto.InodeID, fstypes.Attr] // directories under search leases
	names       nameIndex
	// The clock at which inodes without a lease were last mutated. A grant in flight then is stale.
	mutatedUnleased recallLog

	// A mutation went unanswered, or the lease was evicted while grants may be in flight.
	uncacheable expiring.Set[proto.InodeID]
	// A mutation went unanswered. It may be applied without a recall, so no lease covers pages.
	unanswered expiring.Set[proto.InodeID]
	watched    expiring.Set[proto.InodeID]    // see watched.go
	sharing    map[*acquisition]proto.InodeID // requests for shared leases
	hints      hints
}

// lease is one lease with what is cached under it. There are many, so rare parts are pointers.
type lease struct {
	ino        proto.InodeID
	elem       *list.Element
	usedAt     uint64     // recency.uses then
	grants     *pb.Grants // of the last reply that granted it
	generation uint64     // Cache.clock when it was first granted
	since      uint64     // replies to requests that began before this clock are not cached
	recall     *recall    // in progress, or nil

	mode       pb.LeaseMode
	pins       int32  // writers in progress
	mutations  int32  // in flight to the master
	downgrades uint32 // from exclusive to shared
	resets     uint32 // how often dir was dropped
	changes    uint32 // local ones to a directory's entries, since the lease became exclusive
	opens      uint32 // without the master
	unopposed  uint32 // changes at the master under a shared lease, with no sign of other clients

	removed     bool     // from Cache.held
	handOff     bool     // another client will probably change it next, so a recall takes it all
	writeShared bool     // at the last grant, another client had the file open for writing
	private     bool     // at the last exclusive grant, no other client had the file open
	watched     bool     // see watched.go
	taken       bool     // a listing has brought it exclusively (sweep.go)
	swept       bool     // its attributes were changed here
	keptOpen    bool     // see keptopens.go
	emptied     bool     // it was opened with O_TRUNC
	spending    spending // see spent.go
	hasAttr     bool
	partial     bool // a directory's attr is valid except for size, links, times and change counter
	locks       lockState
	handingOver bool      // a HandLocks call is in flight
	absent      xattrMask // extended attributes known not to exist
	kernel      kernelState

	attr   fstypes.Attr
	found  Position
	xattrs xattrs          // all that exist, if knowsXattrs
	first  *chunkmap.First // of a file that has not been opened since
	target *string         // of a symlink
	offer  *diskcache.Key  // see offers.go
	dir    *directory
	turn   *turn // nil unless the lease was acquired for a write, or follows an interrupted read
	name   *Key  // in Cache.names
}

// New returns an empty cache. The caller must call Run. All background work stops when ctx ends.
func New(ctx context.Context, cfg Config) *Cache {
	cfg.MaxLeases = cmp.Or(cfg.MaxLeases, DefaultMaxLeases)
	c := &Cache{
		cfg: cfg, ctx: ctx, validity: make(chan struct{}, 1),
		kernel:      kernelcache.New(ctx),
		slots:       semaphore.NewWeighted(parallelRecalls),
		wake:        make(chan struct{}, 1),
		held:        map[proto.InodeID]*lease{},
		acquiring:   map[proto.InodeID]*acquisition{},
		rangeLeases: map[proto.InodeID]*rangeLease{},
		dirs:        dirIndex{changing: map[Key]int{}, parents: map[proto.InodeID]proto.InodeID{}},
		uncacheable: expiring.Set[proto.InodeID]{TTL: cfg.DoubtTime},
		watched:     expiring.Set[proto.InodeID]{TTL: watchedTime},
		unanswered:  expiring.Set[proto.InodeID]{TTL: cfg.DoubtTime},
		sharing:     map[*acquisition]proto.InodeID{},
		hints:       newHints(),
	}
	c.changed.L, c.Offers.cache, c.Sweeps.cache = &c.mu, c, c
	c.Kept.cache, c.spent.cache = c, c
	c.names = nameIndex{cache: c, leases: map[Key]*lease{}}
	c.searchable, _ = simplelru.NewLRU[proto.InodeID, fstypes.Attr](maxSearchLeases, nil) // the size is valid
	return c
}

// Enabled reports whether leases are in use. If not, nothing is cached here.
func (c *Cache) Enabled() bool { return c.enabled.Load() }

// Lease returns the valid lease on an inode, or nil.
func (c *Cache) Lease(ino proto.InodeID) fstypes.Lease {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.usable(ino); l != nil {
		return l
	}
	return nil
}

// StableGeneration identifies the valid lease on an inode, unless it is being recalled.
func (c *Cache) StableGeneration(ino proto.InodeID) (generation uint64, held bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.usable(ino); l != nil && l.recall == nil {
		return l.generation, true
	}
	return 0, false
}

// HoldsExclusive reports whether an inode is leased exclusively, validly or not.
func (c *Cache) HoldsExclusive(ino proto.InodeID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.held[ino]
	return l != nil && l.exclusive()
}

// wakeOn makes waiters on c.changed notice the end of ctx.
func (c *Cache) wakeOn(ctx context.Context) (stop func() bool) {
	return context.AfterFunc(ctx, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.changed.Broadcast()
	})
}

// All unexported methods below, and in the other files, need c.mu unless they lock it themselves.

// unlocked runs a blocking call without c.mu.
func (c *Cache) unlocked(call func()) {
	c.mu.Unlock()
	defer c.mu.Lock()
	call()
}

func (l *lease) exclusive() bool { return l.mode == exclusive }

// lost reports whether the master forgot the lease during a recall that is still in progress.
func (l *lease) lost() bool { return l.recall != nil && l.recall.lost }

// ending reports whether the lease is being given up entirely.
func (l *lease) ending() bool { return l.recall != nil && (l.recall.lost || l.recall.keep == noLease) }

// valid reports whether what a lease covers may be used at a boottime.
func (c *Cache) valid(l *lease, now time.Time) bool {
	return now.Before(c.session.validUntil) && !l.lost() && l.spending == unspent && (!c.session.resuming || l.exclusive())
}

// usable returns the valid lease on an inode, or nil, and marks it as used.
func (c *Cache) usable(ino proto.InodeID) *lease {
	l := c.held[ino]
	if l == nil || !c.valid(l, boottime.Now()) {
		return nil
	}
	c.lru.use(l)
	return l
}

// quiet reports whether neither a recall nor a mutation at the master concerns a lease.
func (c *Cache) quiet(l *lease) bool {
	return l.recall == nil && l.mutations == 0 && !c.uncacheable.Has(l.ino)
}

// tick advances the clock.
func (c *Cache) tick() uint64 {
	c.clock++
	return c.clock
}

// insert adds a lease without a mode.
func (c *Cache) insert(ino proto.InodeID, since uint64) *lease {
	l := &lease{ino: ino, since: since, generation: c.tick()}
	c.lru.use(l)
	c.held[ino] = l
	c.searchable.Remove(ino)
	if c.cfg.NewLease != nil {
		c.cfg.NewLease(ino)
	}
	return l
}

// admit takes the grants of a reply to a request that began at the given clock.
func (c *Cache) admit(began uint64, g *pb.Grants) {
	defer c.noteWatched(g)
	if g == nil || !c.Enabled() || began < c.session.oldest {
		return
	}
	if g.CacheEpoch != 0 {
		c.Offers.seen.Store(true)
	}
	for _, ino := range g.Shared {
		c.grant(began, proto.InodeID(ino), shared, g)
	}
	// A Hello in flight does not claim these, so its Welcome may end them under a writer.
	if !c.session.resuming {
		for _, ino := range g.Exclusive {
			c.grant(began, proto.InodeID(ino), exclusive, g)
		}
		c.grantRanges(g)
	}
	for _, ino := range g.WriteShared {
		if l := c.held[proto.InodeID(ino)]; l != nil {
			l.writeShared = true
		}
	}
	for _, dir := range g.Search {
		if l := c.held[proto.InodeID(dir)]; l != nil {
			c.hints.contended.Add(l.ino)
			l.unopposed = 0
		}
	}
	c.evict()
	c.changed.Broadcast()
}

func (c *Cache) grant(began uint64, ino proto.InodeID, mode pb.LeaseMode, g *pb.Grants) {
	a := c.acquiring[ino]
	if c.session.recalls.voids(ino, g.Recalls) || c.uncacheable.Has(ino) && !c.vouched(ino, g) {
		return
	}
	l := c.held[ino]
	if l == nil {
		if c.mutatedUnleased.voids(ino, began) {
			return
		}
		l = c.insert(ino, began)
		l.handOff = mode == exclusive && len(g.Search) > 0
		if mode == shared {
			l.turn = c.hints.newReadTurn(ino)
		}
	}
	if l.spending != unspent { // the inode is wanted after all, under a new lease
		c.spent.drop()
	}
	if l.recall != nil {
		return
	}
	l.mode, l.grants, l.writeShared = max(l.mode, mode), g, false
	if mode == exclusive {
		l.private = g.Private
	}
	// Only its own reply pins: until then the request may be queued behind a recall of this lease.
	if a != nil && a.grants == g && !a.pin.Held && l.exclusive() {
		a.pin, l.turn, l.offer = fstypes.Pin{Release: c.unpinner(&l.pins), Held: true}, newTurn(), nil
	}
}

// invalidate drops everything that is cached under a lease.
func (c *Cache) invalidate(l *lease) {
	l.hasAttr, l.partial, l.target, l.absent, l.xattrs = false, false, nil, 0, nil
	c.dropEntries(l)
	c.names.drop(l)
	l.since = c.tick()
}

func (c *Cache) remove(l *lease) {
	c.invalidate(l)
	c.lru.Remove(l.elem)
	delete(c.held, l.ino)
	l.removed = true
}
