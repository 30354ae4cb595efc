package coherence

import (
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/proto"
)

// nodeTable has a record of every inode that the kernel has, or will have once it applies a reply.
// It follows the protocol's lookup counts, so it never misses and is bounded by the inode cache.
type nodeTable struct {
	clock  atomic.Uint64 // orders the start of requests against changes and notifications
	fences atomic.Int32  // expiries for which a directory is fenced, and the sweep after a crash

	threads Threads
	records *succession.Table // of the nodes, for a successor; may be nil

	mu       sync.Mutex
	nodes    map[uint64]*nodeState
	revoked  map[uint64]int  // nodes whose READs are held back until their lease is gone
	deferred map[*write]bool // see deferred.go
	bumps    uint64          // counts the events that advance the connection's attr_version

	// See dentries.go, aliases.go and moved.go.
	subdirs   map[Place]uint64 // where the kernel last got a directory
	aliases   map[proto.InodeID][]uint64
	attempt   attempt
	renamedAt time.Time // the end of the last rename between directories

	// See samefile.go.
	sweeping map[uint64]bool   // directories
	restarts map[uint32]uint64 // by thread: the clock when a decoy last made its call start again

	oldEntries bool // those of a crashed predecessor may not have expired; see digests.go

	// The nodes that are open for writing and have had several names, and whether the kernel surely has
	// their link count; see removals.go.
	linked map[uint64]bool

	// The nodes that matter to locks.
	stale     map[uint64]bool   // have pages without a lease
	unowned   map[uint64]uint64 // may have dirty pages that an unlock must write back; the clock of the last
	appenders map[uint64]int    // handles with O_APPEND
}

// nodeState is guarded by nodeTable.mu.
type nodeState struct {
	lookups uint64
	record  succession.Ref

	// See succession.go.
	inherited bool // lookups may be too low
	oldPages  bool // the kernel may have pages that a predecessor gave it

	// See digests.go.
	unswept bool   // a call from before a crash may hold its lock
	oldName uint64 // the digest that a crashed predecessor left, or 0

	recipient  uint32 // the thread given attributes since the last change, or severalThreads
	changedAt  uint64 // clock at the last change through this mount
	notifiedAt uint64 // clock at the last event that made the kernel ignore replies in flight

	cachedEntry bool   // a reply that may create the inode had cacheable attributes
	unapplied   *reply // to be applied before the next notification; may be nil
	certain     *reply // see certain.go; may be nil

	// The attributes reported last.
	change     uint64 // the highest
	lastChange uint64
	access     access
	accessAt   uint64 // the change counter that came with it
	links      uint32
	linksAt    uint64 // the clock when that changed
	unchanged  bool   // no write or notification came after them
	ownerMoved bool   // the kernel may have known another owner; see owners.go
	modeMoved  bool   // or another mode

	size, maxSize uint64 // the kernel's i_size is between these
	likelySize    uint64 // it is this, unless a reply was cancelled unseen
	written       uint64 // and will reach this by local writes
	doubted       uint64 // unless 0, it may have ignored them all and kept a size up to this
	truncations   int32  // in progress
	emptying      bool   // the last of them is to size 0
	noSec         bool   // a buffered write may come unannounced; see cuts.go

	pushed   pushedSize // the last; see pushedsize.go
	offsets  appendOffsets
	writable int32 // handles

	names  []sighting  // the oldest first
	dir    *dirState   // of a directory with entries; may be nil
	dentry *lastDentry // of a directory; may be nil
	dead   bool        // never to be given again
	pages  *pageState  // nil until the file is opened or resized
}

// access are the attributes that permission checks use.
type access struct{ mode, uid, gid uint32 }

func accessOf(attr *client.Attr) access { return access{attr.Mode, attr.UID, attr.GID} }

const severalThreads = math.MaxUint32

func newNodeTable(threads Threads) nodeTable {
	return nodeTable{
		threads: threads, nodes: map[uint64]*nodeState{fuse.FUSE_ROOT_ID: {lookups: 1}}, revoked: map[uint64]int{},
		sweeping: map[uint64]bool{}, restarts: map[uint32]uint64{}, deferred: map[*write]bool{},
		stale: map[uint64]bool{}, unowned: map[uint64]uint64{}, appenders: map[uint64]int{},
		subdirs: map[Place]uint64{}, aliases: map[proto.InodeID][]uint64{}, linked: map[uint64]bool{},
	}
}

// get returns the record of a node, which it creates if necessary. t.mu is held.
func (t *nodeTable) get(id uint64) *nodeState {
	n := t.nodes[id]
	if n == nil {
		n = &nodeState{record: t.records.Add(id, 0)}
		t.nodes[id] = n
		t.addAlias(id)
	}
	return n
}

// with calls fn under the lock if the node has a record.
func (t *nodeTable) with(id uint64, fn func(*nodeState)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := t.nodes[id]; n != nil {
		fn(n)
	}
}

// addLookup counts a reply with an entry. known: the kernel may have the inode already.
func (t *nodeTable) addLookup(id uint64) (known bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.get(id)
	n.lookups++
	return n.lookups > 1 || n.inherited
}

// forget subtracts lookups. outdated: a reply from before a notification may still be in flight.
func (t *nodeTable) forget(id, lookups uint64) (outdated bool) {
	t.with(id, func(n *nodeState) {
		if n.lookups -= min(lookups, n.lookups); n.lookups == 0 {
			t.free(id, n)
		} else if n.dentry != nil && !n.dentry.foundAt.IsZero() { // the revalidated dentry was another's
			n.dentry.unsure, n.dentry.foundAt = true, time.Time{}
		}
		outdated = n.lookups > 0 && n.notifiedAt > 0
	})
	return outdated
}

// free removes a node that the kernel has forgotten. A growth needs the record until its end, and no
// request holds the inode for a pushed size or a lookup. t.mu is held.
func (t *nodeTable) free(id uint64, n *nodeState) {
	if n.pages != nil && n.pages.growth != nil {
		n.pages.growth.forgotten = true
		return
	}
	t.records.Free(n.record)
	t.dropSubdir(id, n)
	t.dropAlias(id)
	delete(t.nodes, id)
	delete(t.linked, id)
	delete(t.stale, id)
	delete(t.unowned, id)
}

// report records the attributes of a reply. They are not cacheable if this mount changed the node
// during the request. The other results are those of noteUser.
func (t *nodeTable) report(ctx *Request, id uint64, attr *client.Attr) (cacheable bool, cutter *user, cancel bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.get(id)
	if t.bumps++; ctx.Thread != 0 && (n.recipient == 0 || n.recipient == ctx.Thread) {
		n.recipient = ctx.Thread
	} else {
		n.recipient = severalThreads
	}
	cutter, cancel = t.noteUser(ctx, id, attr)
	if n.pages != nil && !ctx.leased { // the size may be outdated, and cancel a short count
		n.pages.settled = span{}
	}
	if n.lastChange = attr.Change; n.writable > 0 && attr.Nlink > 1 {
		t.linked[id] = ctx.certain || t.linked[id] && attr.Nlink == n.links
	}
	if !cancel || attr.Size > n.maxSize {
		n.noteSize(attr.Size)
	}
	latest := attr.Change >= n.change
	if latest && !ctx.oldSize { // which leaves the growth to other replies
		n.change, n.maxSize = attr.Change, max(n.maxSize, attr.Size)
	}
	ignored := cancel || n.notifiedAt > ctx.began && !ctx.certain
	n.noteOwner(attr, ignored)
	if !ignored {
		if n.access != accessOf(attr) && (n.access != access{} || id == fuse.FUSE_ROOT_ID) {
			n.unapplied = &reply{thread: ctx.Thread, request: ctx.Number} // a permission check needs it
		}
		if n.links != attr.Nlink {
			n.links, n.linksAt = attr.Nlink, t.clock.Load()
		}
		n.access, n.accessAt, n.unchanged = accessOf(attr), attr.Change, true
		if n.pages != nil {
			n.pages.mtime.set(attr)
		}
		if latest || !n.inPageCache() {
			n.resize(ctx, attr.Size)
		} else { // the kernel may yet ignore it
			n.size, n.maxSize = min(n.size, attr.Size), max(n.maxSize, attr.Size)
		}
	}
	if n.dir != nil {
		n.dir.noteRequest(ctx)
	}
	if id == t.attempt.node && ctx.node == id && ctx.Thread == t.attempt.thread {
		t.attempt.used = true
	}
	withheld := n.pages != nil && (n.pages.withholdAttrs() || n.keepsReadersOut()) ||
		len(t.aliases[attr.Inode]) > 0 || id == t.attempt.node && !t.attempt.used && t.attempt.dentry.unsure
	return !withheld && n.changedAt <= ctx.began && (n.dir == nil || !n.dir.isFenced()), cutter, cancel
}

// changedBy records a change and tells whether another thread may have older attributes in flight.
func (t *nodeTable) changedBy(thread uint32, id uint64) (inFlight bool) {
	t.with(id, func(n *nodeState) {
		inFlight = n.recipient != 0 && n.recipient != thread
		n.recipient, n.changedAt, t.bumps = 0, t.clock.Add(1), t.bumps+1
	})
	return inFlight
}

// mayDropPages tells whether applying attributes may make the kernel drop pages, and so sleep.
func (t *nodeTable) mayDropPages(id uint64, attr *client.Attr) (may bool) {
	t.with(id, func(n *nodeState) {
		may = n.inPageCache() && (!n.unchanged || n.change != attr.Change || n.size != attr.Size || !n.pages.mtime.time.Equal(attr.Mtime))
	})
	return may
}
