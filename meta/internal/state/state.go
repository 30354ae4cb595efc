package state

import (
	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/invariant"
	"github.com/distrifs/distrifs/proto"
)

// State is the master's metadata. See the package for who may call what when.
type State struct {
	tables
	scratch  []byte // for encoding answers
	auditor  auditor
	previous uint64 // the index applied before the present command
}

// New gives a state that is empty until Init is applied.
func New() *State {
	s := &State{tables: newTables()}
	s.connect()
	return s
}

// Apply carries a command out. index is its log index; one that was applied already
// changes nothing and answers Repeated (G8). Index 0 is a command that is in no log.
func (s *State) Apply(index uint64, c Command) Result {
	s.previous = s.applied
	if index != 0 {
		if index <= s.applied {
			return Result{Repeated: true}
		}
		s.applied = index
	}
	if invariant.Enabled() {
		defer s.auditAfter(c)
	}
	defer s.arenas.trim()
	origin := originOf(c)
	switch {
	case origin.Sequence == 0:
		return s.execute(c)
	case origin.Slot == StreamSlot:
		return s.executeInOrder(origin, c)
	}
	if r, done := s.recall(origin); done {
		return r
	}
	r := s.execute(c)
	for i := range r.Chunks {
		r.Chunks[i].Policy, r.Chunks[i].Tier = proto.Policy{}, Untiered // the slot does not keep them
	}
	s.scratch = encodeResult(s.scratch[:0], &r)
	s.sessions.setSlot(s.sessions.find(origin.Session), origin.Slot, origin.Sequence, s.scratch)
	return r
}

// originOf is zero for a command that no client has sent.
func originOf(c Command) Origin {
	if fromClient, ok := c.(interface{ origin() Origin }); ok {
		return fromClient.origin()
	}
	return Origin{}
}

// SessionOf returns the session that sent a command, or 0 for one of the master's own.
func SessionOf(c Command) proto.SessionID { return originOf(c).Session }

func (h *Header) origin() Origin { return h.Origin }

// Init makes an empty state a filesystem with an empty root directory.
type Init struct {
	Cluster     proto.ClusterID
	ChunkSize   uint64 // bytes; a power of two in [proto.MinChunkSize, proto.MaxChunkSize]
	Replicas    uint32 // of a chunk: 1 to MaxChain
	MinReplicas uint32 // 1 to Replicas
	Seed        uint64 // of the hash of names; random, secret from users
	Now         Time
}

func (*Init) Op() Op                     { return OpInit }
func (c *Init) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *Init) fields(f codec) codec {
	return f.uuid((*uuid.UUID)(&c.Cluster)).u64(&c.ChunkSize).u32(&c.Replicas).u32(&c.MinReplicas).
		u64(&c.Seed).time(&c.Now)
}

func (c *Init) apply(s *State) Result {
	if s.config.ChunkSize != 0 {
		return Result{Kind: proto.Exists}
	}
	config := Config{
		Cluster: c.Cluster, ChunkSize: c.ChunkSize,
		Replicas: c.Replicas, MinReplicas: c.MinReplicas, Seed: c.Seed,
	}
	if !config.valid() {
		return Result{Kind: proto.Invalid}
	}
	s.config = config
	root := s.newInode(typeDir|0o755, ownerKey{}, c.Now)
	root.makeDirectory()
	root.addName(root.slot)
	return Result{Inode: s.inodeID(root.slot), Attr: s.attr(root.slot)}
}

func (c *Config) valid() bool {
	return c.Cluster != proto.ClusterID{} && proto.ValidChunkSize(c.ChunkSize) &&
		c.MinReplicas >= 1 && c.MinReplicas <= c.Replicas && c.Replicas <= MaxChain
}

// Applied is the highest log index applied.
func (s *State) Applied() uint64 { return s.applied }

// Config is what Init and BeginEpoch said.
func (s *State) Config() Config { return s.config }

// Stats counts what there is. It takes no time to speak of.
func (s *State) Stats() Stats {
	return Stats{
		Files: s.counts.files, Directories: s.counts.dirs, Others: s.counts.others, Orphans: s.counts.orphans,
		Bytes: s.counts.bytes, Chunks: uint64(s.chunks.live) - s.counts.references - s.counts.shards, Assigned: s.counts.assigned,
		References: s.counts.references, Coded: s.counts.coded, Shards: s.counts.committedShards,
		Versions: uint64(s.snapshots.versionCount()), FrozenCopies: s.snapshots.copyCount(),
		Sessions: uint64(s.sessions.live), Nodes: uint64(s.nodes.live),
		Memory: gauge{&s.tables}.allocated(),
	}
}
