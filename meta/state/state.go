package state

import (
	"math/bits"

	"github.com/distrifs/distrifs/internal/invariant"
	"github.com/distrifs/distrifs/proto"
)

// State is the master's metadata. See the package for who may call what when.
type State struct {
	tables
	scratch []byte // for encoding answers
	auditor auditor
}

// New gives a state that is empty until Init is applied.
func New() *State { return &State{tables: newTables()} }

// Apply carries a command out. index is its log index; one that was applied already
// changes nothing and answers Repeated (G8). Index 0 is a command that is in no log.
func (s *State) Apply(index uint64, c Command) Result {
	if index != 0 {
		if index <= s.applied {
			return Result{Repeated: true}
		}
		s.applied = index
	}
	if invariant.Enabled() {
		defer s.auditAfter(c)
	}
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
		r.Chunks[i].Policy = proto.Policy{} // the slot does not keep it
	}
	s.scratch = encodeResult(s.scratch[:0], &r)
	s.setSlot(s.session(origin.Session), origin.Slot, origin.Sequence, s.scratch)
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

// execute carries out what no slot answers.
func (s *State) execute(c Command) Result {
	defer s.settleUsage()
	if init, ok := c.(*Init); ok {
		return s.init(init)
	}
	if s.config.ChunkSize == 0 {
		return Result{Kind: proto.Invalid}
	}
	switch c := c.(type) {
	case level10Command:
		return s.executeLevel10(c)
	case *BeginEpoch:
		return s.beginEpoch(c)
	case *RaiseFeatureLevel:
		return s.raiseFeatureLevel(c)
	case *Restore:
		return s.applyRestore(c)
	case *Timeouts:
		return s.setTimeouts(c)
	case *SetSilence:
		return s.setSilence(c)
	case *PutRecords:
		return s.putRecords(c)
	case *SetSite:
		return s.applySetSite(c)
	case *SetPolicy:
		return s.setPolicy(c)
	case *Restamp:
		return s.restamp(c)
	case *BindSession:
		return s.bindSession(c)
	case *SetFootprint:
		return s.setFootprint(c)
	case *EndSession:
		return s.endSession(c)
	case *ExpireSession:
		return s.expireSession(c)
	case *DropTombstones:
		return s.dropTombstones(c)
	case *RecoverLength:
		return s.recoverLength(c)
	case *AnnounceWrite:
		return s.announceWrite(c)
	case *Unlink:
		return s.unlink(c)
	case *SetAttr:
		return s.setAttr(c)
	case *RemoveXattr:
		return s.removeXattr(c)
	case *Commit:
		return s.commit(c)
	case *SetChain:
		return s.applySetChain(c)
	case *Reap:
		return s.reap(c)
	case *DropAssigned:
		return s.dropAssigned(c)
	case *Fallocate:
		return s.fallocate(c)
	case *TakeClone:
		return s.takeClone(c)
	case *CommitShards:
		return s.applyCommitShards(c)
	case *Unseal:
		return s.unseal(c)
	case *DropShards:
		return s.dropShards(c)
	case *Operate:
		return s.operate(c)
	case *MakeReserved: // there was room when it was reserved
		return s.makeReserved(c)
	case *Rename:
		if c.Slot == StreamSlot && !c.Whiteout { // it has been answered
			return s.rename(c)
		}
	}
	return s.executeGrowing(c)
}

// executeGrowing carries out the commands that make something, if there is room.
func (s *State) executeGrowing(c Command) Result {
	spare := 0
	if originOf(c).Slot == StreamSlot { // it was answered before its client heard of Result.Full
		spare = sparePages / 2
	}
	if !s.room(spare) {
		return Result{Kind: proto.NoSpace}
	}
	switch c := c.(type) {
	case *OpenSession:
		return s.openSession(c)
	case *RegisterNode:
		return s.registerNode(c)
	case *RestoreNode:
		return s.restoreNode(c)
	case *Make:
		return s.make(c)
	case *MakeUnnamed:
		return s.makeUnnamed(c)
	case *Link:
		return s.link(c)
	case *Rename:
		return s.rename(c)
	case *SetXattr:
		return s.setXattr(c)
	case *MarkReserving:
		return s.markReserving(c)
	case *AssignChunks:
		return s.assignChunks(c)
	case *Access:
		return s.access(c)
	case *Reserve:
		return s.reserve(c)
	case *MakeVolume:
		return s.makeVolume(c)
	case *Seal:
		return s.seal(c)
	case *AssignShards:
		return s.assignShards(c)
	case *AdoptShards:
		return s.adoptShards(c)
	case *CopyChunks:
		return s.copyChunks(c)
	}
	return Result{Kind: proto.NotSupported}
}

func (s *State) init(c *Init) Result {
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
	s.inodes.mut(root).content = s.newDirectory(root)
	return Result{Inode: s.inodeID(root), Attr: s.attr(root)}
}

func (c *Config) valid() bool {
	return c.Cluster != proto.ClusterID{} &&
		c.ChunkSize >= proto.MinChunkSize && c.ChunkSize <= proto.MaxChunkSize && bits.OnesCount64(c.ChunkSize) == 1 &&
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
		Versions: uint64(s.snapshots.versions.live), FrozenCopies: s.snapshots.copies,
		Sessions: uint64(s.sessions.live), Nodes: uint64(s.nodes.live),
		Memory: Memory{
			Inodes:      s.inodes.memory() + s.colds.memory() + s.owners.memory() + s.snapshots.versions.memory(),
			Directories: s.dirs.memory(),
			Chunks:      s.chunks.memory(),
			FileMaps:    s.maps.memory(),
			Sessions:    s.sessions.memory() + s.slots.memory(),
			Nodes:       s.nodes.memory(),
			Arena:       s.arena.memory(),
		},
	}
}
