package registry

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/meta/internal/slots"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Buckets is the number of buckets of block reports.
const Buckets = 1024

// maxStrays bounds what is remembered of one chunkserver beside presence. What goes
// beyond is heard of again with every report.
const maxStrays = 1 << 20

// Chunks is the view of the log's truth that reports are judged by. The caller
// holds whatever lock it needs.
type Chunks interface {
	ChunkInto(proto.ChunkID, *state.Chunk) bool // uses the chunk and its chain again
	Fate(proto.ChunkID) state.Fate
	EachChunk(from uint32, fn func(state.Chunk) bool)
}

// Options of a Registry.
type Options struct {
	Now       func() time.Time
	DeadAfter time.Duration // silence after which a chunkserver is dead
	// Inherited is the DeadAfter of earlier terms. No chunkserver is dead before it has run out.
	Inherited time.Duration
	MinRoom   uint64        // free bytes that one disk needs to be given a chunk
	ChunkSize uint64        // bytes, which size the reserve for writers; 0: there is none
	Recent    time.Duration // how long, to twice as long, a chunk counts as recently written
}

// Registry knows the chunkservers of a cluster.
type Registry struct {
	opts Options

	mu       sync.Mutex // protects all below
	nodes    map[proto.NodeID]*node
	ordered  []*node // by id
	hosts    domains // cached by groupDomains; a nil list is out of date
	racks    domains
	presence slots.Table[uint8]    // by chunk slot
	strayed  map[proto.ChunkID]int // how many nodes have a stray of the chunk
	looked   *state.Chunk          // by live
	marked   map[uint32]uint8      // like presence, for the strays that are sound and current
	held     uint64                // slots that have a bit in presence or marked
	recent   recent
	orderID  uint64
	arrivals uint64 // starts of chunkservers that have registered
	picks    uint64 // placements so far, for round-robin
	copyTurn int    // index into ordered where the next sample for a copy starts
	started  time.Time
	learned  time.Time // when a first report last brought new replicas
	advanced time.Time // when a bucket last came from a chunkserver that is not known
	latency  latencies
	watch    func(slot uint32) // may be nil

	newlyUnverified chan struct{}
}

// node is one chunkserver.
type node struct {
	id       proto.NodeID
	instance string
	address  string
	position
	reach

	// Since it registered with this master; zero before.
	incarnation uint64
	arrival     uint64 // Registry.arrivals when this incarnation registered
	heartbeat   uint64 // highest sequence of a heartbeat
	report      uint64 // highest sequence of a block report
	version     string
	credentials string    // the name of its identity in a secure cluster
	heard       time.Time // last; the master's start before the first
	alive       bool
	buried      time.Time // when it was known to be dead without waiting; zero: it is not
	stream      *Stream   // nil: none stands
	asked       time.Time // when it got an order and had no other
	mute        bool      // it has said nothing for too long while it had orders

	// Load and space, of the last heartbeat.
	disks   []*pb.DiskStatus
	chunks  uint64
	load    uint32
	process *pb.NodeProcess
	full    bool      // it had no room for a write since that heartbeat
	suspect bool      // a client could not reach it since that heartbeat
	leaving bool      // decommissioned
	away    time.Time // end of maintenance

	placed uint32 // chunks given to it since that heartbeat
	picked uint64 // Registry.picks when it was last given one

	copies  account                  // background copies to it
	lengths map[proto.ChunkID]uint64 // of strays that it was queried about

	// What it holds.
	digests []uint64 // by bucket
	counts  []uint32 // by bucket
	touched []uint64 // by bucket: sequence of the last heartbeat that changed something there
	strays  map[proto.ChunkID]Replica
	corrupt map[proto.ChunkID]struct{} // the strays that are corrupt or accused
	wanted  map[uint32]struct{}        // buckets asked for and not yet received
	doubts  map[proto.ChunkID]struct{} // counted as held, and missing in a report: see forgetOthers
	known   bool
	joined  time.Time // when it last registered as a new start, or after being dead
	overdue time.Time // since when its block report is; zero: it is not
	// queried holds the chunks that it has answered a query about while it is not known.
	queried   map[proto.ChunkID]struct{}
	lostPower bool   // see Identity
	copiedAt  uint64 // likewise
	// claims holds the chunks that were committed after its last heartbeat, and after the one before,
	// and of which it has said nothing. The first heartbeat after a commit may predate the write.
	claims   [2]map[proto.ChunkID]struct{}
	reported bool // some incarnation of it has been known in this term

	unverified map[proto.ChunkID]struct{} // of strays
}

// registered reports whether the chunkserver has registered in this term.
func (n *node) registered() bool { return n.incarnation != 0 }

// New makes a registry of the chunkservers that the log knows.
func New(opts Options, nodes []state.NodeInfo) *Registry {
	r := &Registry{opts: opts, nodes: map[proto.NodeID]*node{}, strayed: map[proto.ChunkID]int{}, marked: map[uint32]uint8{}, looked: &state.Chunk{}, started: opts.Now()}
	r.newlyUnverified = make(chan struct{}, 1)
	r.recent.start(r.started)
	for _, info := range nodes {
		r.add(info.ID, info.Instance.String(), info.Address)
		r.Operate(info)
	}
	return r
}

// add needs mu, or to be the only one who knows r.
func (r *Registry) add(id proto.NodeID, instance, address string) *node {
	n := &node{
		id: id, instance: instance, heard: r.started,
		digests: make([]uint64, Buckets), counts: make([]uint32, Buckets), touched: make([]uint64, Buckets),
		corrupt: map[proto.ChunkID]struct{}{}, wanted: map[uint32]struct{}{}, doubts: map[proto.ChunkID]struct{}{},
		unverified: map[proto.ChunkID]struct{}{},
	}
	r.setAddress(n, address)
	r.nodes[id] = n
	at, _ := slices.BinarySearchFunc(r.ordered, id, func(n *node, id proto.NodeID) int { return cmp.Compare(n.id, id) })
	r.ordered = slices.Insert(r.ordered, at, n)
	return n
}

func (r *Registry) setAddress(n *node, address string) { n.address, r.hosts.list = address, nil }

// Identity is who a chunkserver says it is.
type Identity struct {
	Node        proto.NodeID
	Instance    string // UUID of its data folders
	Incarnation uint64
	Address     string // of its data plane
	Version     string
	LostPower   bool        // its start has followed an unclean stop
	CopiedAt    uint64      // the last log index that an old copy of its directories knew; 0: unknown
	Site        *proto.Site // nil: unchanged
}

// Register takes a chunkserver in that has its id from the log. A stream of it that
// still stands is closed. OldEpoch: a later start of the same chunkserver is here.
func (r *Registry) Register(who Identity, disks []*pb.DiskStatus, chunks uint64) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.nodes[who.Node]
	if n == nil {
		n = r.add(who.Node, who.Instance, who.Address)
	}
	if who.Incarnation < n.incarnation {
		return proto.E(proto.OldEpoch, "register", who.Address, "a later start of this chunkserver is already registered") // L5
	}
	if who.Incarnation > n.incarnation || !n.alive {
		n.joined = r.opts.Now()
	}
	if who.Incarnation > n.incarnation {
		r.arrivals++
		n.incarnation, n.arrival, n.heartbeat, n.report, n.known = who.Incarnation, r.arrivals, 0, 0, false
		clear(n.touched)
		clear(n.wanted)
		clear(n.doubts)
		n.queried, n.claims = nil, [2]map[proto.ChunkID]struct{}{}
	}
	n.close()
	n.lostPower, n.copiedAt = who.LostPower, who.CopiedAt
	if who.Site != nil {
		r.setSite(n, *who.Site)
	}
	n.version, n.disks, n.chunks, n.load, n.placed = who.Version, disks, chunks, 0, 0
	r.setAddress(n, who.Address)
	n.hear(r.opts.Now())
	return nil
}

// SetCredentials notes the name of the identity with which a chunkserver has registered.
func (r *Registry) SetCredentials(id proto.NodeID, name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if n := r.nodes[id]; n != nil {
		n.credentials = name
	}
}

// Expect notes a logged chunkserver that cannot register yet. Its silence counts from now.
func (r *Registry) Expect(info state.NodeInfo) {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.nodes[info.ID]
	if n == nil {
		n = r.add(info.ID, info.Instance.String(), info.Address)
	}
	if !n.alive {
		r.setAddress(n, info.Address)
		n.heard = r.opts.Now()
	}
}

// Arrivals counts the starts of chunkservers that have registered.
func (r *Registry) Arrivals() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.arrivals
}

func (n *node) hear(now time.Time) {
	n.heard, n.alive, n.buried, n.mute = now, true, time.Time{}, false
}

// takesOrders tells whether it is worth while to send one.
func (n *node) takesOrders() bool { return n.alive && n.stream != nil && !n.mute }

// Bury declares a chunkserver dead without waiting for missing heartbeats, unless it
// has a stream again, or a later incarnation: its process is known to be gone.
func (r *Registry) Bury(id proto.NodeID, incarnation uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.nodes[id]
	if n == nil || n.stream != nil || n.incarnation != incarnation || !n.alive {
		return false
	}
	n.alive, n.buried = false, r.opts.Now()
	return true
}

// gone is how long the chunkserver's process is known to be gone; negative: it is not.
func (r *Registry) gone(n *node, now time.Time) time.Duration {
	if n.buried.IsZero() {
		return -1
	}
	return now.Sub(n.buried)
}

// Known tells whether a chunkserver is the one of that incarnation which registered
// with this master.
func (r *Registry) Known(id proto.NodeID, incarnation uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.nodes[id]
	return n != nil && n.registered() && n.incarnation == incarnation
}

// Tick declares chunkservers dead that have been silent for too long; it returns them.
func (r *Registry) Tick() (died []proto.NodeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.opts.Now()
	r.recent.turn(now, r.opts.Recent)
	for _, n := range r.ordered {
		if n.alive && r.silence(n, now) >= r.opts.DeadAfter {
			n.alive = false
			n.close()
			died = append(died, n.id)
		}
	}
	r.markOverdue(now)
	return died
}

// recent remembers the chunks that were committed, or whose chain changed, a while
// ago at most. It is bounded; what does not fit counts as old.
type recent struct {
	young, old map[proto.ChunkID]bool // false: its last change was a successful repair
	turned     time.Time
}

const maxRecent = 1 << 18 // in each of both

func (t *recent) start(now time.Time) {
	t.young, t.old, t.turned = map[proto.ChunkID]bool{}, nil, now
}

func (t *recent) turn(now time.Time, every time.Duration) {
	if now.Sub(t.turned) >= every {
		t.young, t.old, t.turned = map[proto.ChunkID]bool{}, t.young, now
	}
}

func (t *recent) add(id proto.ChunkID) {
	if _, there := t.young[id]; there || len(t.young) < maxRecent {
		t.young[id] = true
	}
}

func (t *recent) has(id proto.ChunkID) bool {
	_, young := t.young[id]
	_, old := t.old[id]
	return young || old
}

// Touch marks a chunk as recently written: it is in use, and a block report that was
// under way does not know of it.
func (r *Registry) Touch(id proto.ChunkID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.recent.add(id)
}

// Recent tells whether the chunk was committed, or its chain changed, a moment ago
// (Options.Recent).
func (r *Registry) Recent(id proto.ChunkID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.recent.has(id)
}

// Hot is Recent, unless Cool was called since.
func (r *Registry) Hot(id proto.ChunkID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.recent.young[id] || r.recent.old[id]
}

// Cool notes that a chunk's last change was a successful repair, which is no sign of a writer.
func (r *Registry) Cool(id proto.ChunkID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, set := range []map[proto.ChunkID]bool{r.recent.young, r.recent.old} {
		if set[id] {
			set[id] = false
		}
	}
}
