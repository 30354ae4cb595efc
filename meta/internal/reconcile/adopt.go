package reconcile

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/distrifs/distrifs/internal/clonetag"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// generationGap is how often the lost history may have reused a slot beyond what the backup and
	// the reports show. Inodes and deleted chunks leave no trace on chunkservers.
	generationGap = 1 << 24
	// maxGeneration leaves every slot some generations to use.
	maxGeneration = math.MaxUint32 - generationGap
)

// report is what one start of a chunkserver has said in step 1.
type report struct {
	incarnation uint64
	epoch       proto.Epoch                     // the newest that it has seen
	generation  uint32                          // the highest that it has seen
	newer       map[proto.ChunkID]proto.Version // also equal ones of chunks that were being encoded
	clones      map[clonetag.Tag]proto.Version  // that the log lacks
	shards      []foundShard
	evidence    map[owner]evidence
	levels      proto.LevelRange
	complete    bool
}

func (p *report) isComplete() bool { return p != nil && p.complete }

// report records a page of step 1 and returns what the chunkserver is to do.
func (r *Reconciler) report(req *pb.RegisterDataNodeRequest) pb.Reconciliation_Step {
	r.mu.Lock()
	defer r.mu.Unlock()
	node := proto.NodeID(req.Node)
	p, page := r.reports[node], r.page(req, pb.Reconciliation_REPORT)
	same := p != nil && p.incarnation == req.Incarnation
	switch {
	case r.closed || same && p.complete || !same && page != nil:
		return pb.Reconciliation_WAIT
	case page == nil:
		r.reports[node] = &report{
			incarnation: req.Incarnation, epoch: seenEpoch(req), generation: req.Restored.GetGeneration(),
			newer: map[proto.ChunkID]proto.Version{}, clones: map[clonetag.Tag]proto.Version{},
			evidence: map[owner]evidence{}, levels: proto.LevelRangeOf(req.Levels),
		}
		return pb.Reconciliation_REPORT
	}
	r.cfg.Store.Read(func(st *state.State) {
		var c state.Chunk
		w := r.witnessOf(st, req)
		for _, replica := range page.Replicas {
			p.generation = max(p.generation, proto.ChunkID(replica.Chunk).Generation())
			switch id, tag := resolve(st, proto.ChunkID(replica.Chunk), replica.Tag); {
			case !tag.IsZero() && isWholeClone(replica):
				p.clones[tag] = max(p.clones[tag], proto.Version(replica.Version))
				p.note(owner{tag: tag}, w.ofReplica(replica, state.Chunk{}))
			case st.ChunkInto(id, &c):
				if isNewer(replica, c) || isBeingEncoded(replica, c) {
					p.newer[id] = max(p.newer[id], proto.Version(replica.Version))
				}
				if !c.IsShard() {
					p.note(owner{chunk: id}, w.ofReplica(replica, c))
				}
				if !replica.Corrupt && !replica.Unclean && proto.Version(replica.Version) >= c.Version {
					r.held.Put(cmp.Or(c.ShardOf, id).Slot(), true)
				}
			}
		}
		for _, found := range page.Shards {
			if shard, ok := parseShard(st, found); ok {
				p.shards = append(p.shards, shard)
				p.note(shard.owner, w.ofShard(found, shard))
			}
		}
	})
	if p.complete = page.Last; p.complete {
		r.cfg.Log.InfoContext(event.Says("{node} has {newer_replicas} replicas that are newer than the backup"),
			"chunkserver has reported for the restore", "node", node, "newer_replicas", len(p.newer))
	}
	return pb.Reconciliation_REPORT
}

func isNewer(replica *pb.ReplicaState, c state.Chunk) bool {
	return !replica.Corrupt && replica.Version > uint64(c.Version) && replica.Version <= math.MaxUint32
}

func isBeingEncoded(replica *pb.ReplicaState, c state.Chunk) bool {
	return c.Coding != nil && !c.Coded() && !replica.Corrupt && replica.Version == uint64(c.Version)
}

// newest is the highest reported version of a chunk, with the chunkservers that have it.
type newest struct {
	version proto.Version
	holders []proto.NodeID
}

func (n newest) with(version proto.Version, node proto.NodeID) newest {
	if version > n.version {
		return newest{version, []proto.NodeID{node}}
	} else if version == n.version {
		n.holders = append(n.holders, node)
	}
	return n
}

// reporters lists the chunkservers that count in step 2.
func (r *Reconciler) reporters() []proto.NodeID {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(r.reports)), func(node proto.NodeID) bool { return !r.reports[node].complete })
}

// finish is step 2. It may be repeated after an error.
func (r *Reconciler) finish() error {
	var generation uint32
	r.cfg.Store.Read(func(st *state.State) { generation = st.HighestGeneration() })
	for _, p := range r.reports {
		generation = max(generation, p.generation)
	}
	// The random part separates two restores of one backup that no chunkserver has both seen.
	next := min(uint64(generation)+generationGap+uint64(r.restored.Epoch.Chance()), maxGeneration)
	for o := range r.newestGroups() {
		r.held.Put(o.chunk.Slot(), true)
	}
	cloned, err := r.adoptClones(&state.Restore{Epoch: r.restored.Epoch, Generation: uint32(next), Pending: true})
	if err != nil {
		return err
	}
	chunks := map[proto.ChunkID]newest{}
	for _, node := range r.reporters() {
		for id, version := range r.reports[node].newer {
			chunks[id] = chunks[id].with(version, node)
		}
	}
	for id, best := range chunks {
		if c, live := r.cfg.Store.Chunk(id); live && best.version > c.Version {
			// If the log fails, so does the proposal below.
			if err := r.cfg.Store.Submit(r.adoption(c, best.version, best.holders), func(state.Result, error) {}); err != nil {
				return err
			}
		}
	}
	encoded, err := r.adoptGroups(uint32(next), func(id proto.ChunkID) bool { return chunks[id].version != 0 })
	if err != nil {
		return err
	}
	changed, err := r.markReported()
	if err != nil {
		return err
	}
	if _, err := r.cfg.Store.Propose(&state.Restore{Epoch: r.restored.Epoch, Generation: uint32(next)}); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range r.reports {
		p.newer, p.clones, p.shards, p.evidence = nil, nil, nil, nil
	}
	r.held.Clear()
	r.finished = r.cfg.Now()
	r.pending.Store(false)
	r.cfg.Log.InfoContext(event.Says("the master has adopted {adopted_chunks} newer chunks"),
		"the restore is complete; 'distrifs fsck' lists the files that lost data",
		"adopted_chunks", len(chunks), "adopted_encodings", encoded, "adopted_clones", cloned, "changed_chunks", changed)
	return nil
}

// adoption moves a chunk to a newer version.
func (r *Reconciler) adoption(c state.Chunk, version proto.Version, holders []proto.NodeID) *state.SetChain {
	return &state.SetChain{Chunk: c.ID, From: c.Version, To: version, Chain: fillChain(c, holders)}
}

// fillChain adds former members of a chunk's chain to the holders. Repair gives them the data.
func fillChain(c state.Chunk, holders []proto.NodeID) []proto.NodeID {
	size := min(max(len(holders), int(c.Policy.Replicas)), health.MaxReplicas)
	if c.IsShard() {
		size = 1
	}
	chain := append(holders, health.Without(c.Chain, holders...)...)
	return chain[:min(len(chain), size)]
}

// trusts reports whether a chunkserver's replicas are known to be of the history that step 2 adopted.
func (r *Reconciler) trusts(req *pb.RegisterDataNodeRequest) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := r.reports[proto.NodeID(req.Node)]
	if !p.isComplete() || p.incarnation != req.Incarnation {
		return false
	}
	for _, other := range r.reports {
		if other.epoch > p.epoch {
			return false
		}
	}
	return true
}

// keeps decides on a replica in step 3. A newer one is adopted only if the chunk cannot have been
// written since the restore, because this member was absent, and cannot be read without it.
func (r *Reconciler) keeps(node proto.NodeID, id proto.ChunkID, replica *pb.ReplicaState, absent bool) (bool, error) {
	c, live := r.cfg.Store.Chunk(id)
	switch {
	case !live || !slices.Contains(c.Chain, node):
		return false, nil
	case replica.Version <= uint64(c.Version):
		return true, nil
	case !absent || !isNewer(replica, c) || r.cfg.Nodes.Exists(c):
		return false, nil
	}
	_, err := r.adoptNow(c, proto.Version(replica.Version), node)
	return err == nil, err
}

// adoptNow logs an adoption while the master is serving.
func (r *Reconciler) adoptNow(c state.Chunk, version proto.Version, node proto.NodeID) (state.Chunk, error) {
	unlock, ok := r.cfg.Locks.TryLock(c.ID)
	if !ok {
		return c, proto.Busy
	}
	defer unlock()
	result, err := r.cfg.Store.Propose(r.adoption(c, version, []proto.NodeID{node}))
	if err != nil {
		return c, err
	}
	return result.Chunks[0], nil
}
