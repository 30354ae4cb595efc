package reconcile

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/distrifs/distrifs/internal/clonetag"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A write to a chunk that a snapshot or another file shares goes to a clone, whose id an older backup
// does not know. The original is freed with its last snapshot. But each replica and shard of a clone
// has a tag, which names the file and index that it was made for. In step 2 the master puts the newest
// clone of each such place there, under a new id, because the old one may be taken. In step 3 the
// chunkservers rename their replicas.
//
// A clone holds only what its file had in that place, so no file gets another's bytes. It inherits the
// history of its original (changed.go). Its tag stays when its id changes, so a later restore from a
// backup that has the old id finds it too.

// resolve returns the id of the committed chunk that a chunkserver knows by an id and a tag. If the
// log has none, it returns the tag instead, or else the id as it is.
func resolve(st *state.State, id proto.ChunkID, wire *pb.CloneTag) (proto.ChunkID, clonetag.Tag) {
	tag := clonetag.FromWire(wire)
	if tag.IsZero() {
		return id, tag
	}
	if known := st.Tagged(tag); known != 0 {
		return known, clonetag.Tag{}
	}
	return 0, tag
}

// isWholeClone reports whether a tagged replica can be adopted.
func isWholeClone(replica *pb.ReplicaState) bool {
	v := proto.Version(replica.Version)
	return !replica.Corrupt && v != 0 && !v.OfShard() && v <= math.MaxUint32
}

// newestClones returns the newest clone of each place, of those that have a replica or enough shards.
func (r *Reconciler) newestClones() map[clonetag.Tag]newest {
	all := map[clonetag.Tag]newest{}
	for _, node := range r.reporters() {
		for tag, version := range r.reports[node].clones {
			all[tag] = all[tag].with(version, node)
		}
	}
	for _, g := range r.newestGroups() {
		if _, replicated := all[g.tag]; !g.tag.IsZero() && !replicated { // adoptGroups replaces the chain
			all[g.tag] = newest{g.version, []proto.NodeID{slices.Max(g.nodes)}}
		}
	}
	last := map[clonetag.Tag]uint64{} // by place
	place := func(tag clonetag.Tag) clonetag.Tag { return clonetag.Tag{Inode: tag.Inode, Index: tag.Index} }
	for tag := range all {
		last[place(tag)] = max(last[place(tag)], tag.Serial)
	}
	maps.DeleteFunc(all, func(tag clonetag.Tag, _ newest) bool { return tag.Serial < last[place(tag)] })
	return all
}

// adoptClones begins step 2. Afterwards the reports name the adopted clones by their new ids, so the
// rest of the step treats them like any chunk of the backup.
func (r *Reconciler) adoptClones(begin *state.Restore) (adopted int, err error) {
	clones := r.newestClones()
	if r.dropNeedless(clones); len(clones) > 0 {
		// The new ids must differ from all that the chunkservers hold.
		if _, err := r.cfg.Store.Propose(begin); err != nil {
			return 0, err
		}
		bySerial := func(a, b clonetag.Tag) int { return cmp.Compare(a.Serial, b.Serial) }
		for _, tag := range slices.SortedFunc(maps.Keys(clones), bySerial) {
			if old, ok := r.replacedBy(tag); ok {
				if err := r.cfg.Store.Submit(cloneAdoption(tag, old, clones[tag]), func(state.Result, error) {}); err != nil {
					return 0, err
				}
				adopted++
			}
		}
		if _, err := r.cfg.Store.Propose(begin); err != nil { // waits for those
			return 0, err
		}
	}
	var unfinished []state.Chunk
	r.cfg.Store.Read(func(st *state.State) { unfinished = st.UnfinishedClones() })
	for _, c := range unfinished {
		if _, err := r.cfg.Store.Propose(&state.DropAssigned{Inode: c.Inode, Chunks: []proto.ChunkID{c.ID}}); err != nil {
			return 0, err
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cfg.Store.Read(func(st *state.State) {
		for _, p := range r.reports {
			p.resolveClones(st)
		}
	})
	return adopted, nil
}

// dropNeedless removes the clones that would be withheld from a file which is whole without them,
// because snapshots or other files have kept its chunks. Any other file gets all its clones, so that
// it has the newest bytes throughout if an operator accepts it.
func (r *Reconciler) dropNeedless(clones map[clonetag.Tag]newest) {
	differing, harmless := map[proto.InodeID][]clonetag.Tag{}, map[clonetag.Tag]bool{}
	for tag := range clones {
		if e := r.evidenceOf(owner{tag: tag}); e.overwritten || e.replaced {
			differing[tag.Inode] = append(differing[tag.Inode], tag)
		} else if _, ok := r.replacedBy(tag); ok {
			harmless[clonetag.Tag{Inode: tag.Inode, Index: tag.Index}] = true
		}
	}
	for file, tags := range differing {
		whole := true
		r.cfg.Store.Read(func(st *state.State) {
			st.FileChunks(file, 0, math.MaxInt, func(c state.Chunk) bool {
				kept := r.held.Has(c.ID.Slot()) && !r.evidenceOf(owner{chunk: c.ID}).overwritten
				whole = kept || harmless[clonetag.Tag{Inode: file, Index: c.Index}]
				return whole
			})
		})
		for _, tag := range tags {
			if whole {
				delete(clones, tag)
			}
		}
	}
}

func (p *report) resolveClones(st *state.State) {
	for o, e := range p.evidence {
		if id := st.Tagged(o.tag); !o.tag.IsZero() && id != 0 {
			p.note(owner{chunk: id}, e)
		}
	}
	for tag, version := range p.clones {
		if id := st.Tagged(tag); id != 0 {
			p.newer[id] = max(p.newer[id], version)
		}
	}
	for i, s := range p.shards {
		if !s.tag.IsZero() {
			p.shards[i].chunk, p.shards[i].tag = resolve(st, 0, s.tag.Wire())
		}
	}
}

func (r *Reconciler) replacedBy(tag clonetag.Tag) (old state.Chunk, ok bool) {
	r.cfg.Store.Read(func(st *state.State) { old, ok = st.ReplacedBy(tag) })
	return old, ok
}

func cloneAdoption(tag clonetag.Tag, old state.Chunk, best newest) *state.AdoptClone {
	return &state.AdoptClone{Tag: tag, Replaces: old.ID, Version: best.version, Chain: fillChain(old, best.holders)}
}

// currentID returns the id that the log has for a replica in step 3, or 0. It adopts the clone of a
// chunkserver that was absent on the terms of keeps. A chunk that was reflinked is left alone, because
// that may have happened after the restore.
func (r *Reconciler) currentID(node proto.NodeID, replica *pb.ReplicaState, absent bool) (id proto.ChunkID, err error) {
	if proto.Version(replica.Version).OfShard() {
		return proto.ChunkID(replica.Chunk), nil
	}
	var tag clonetag.Tag
	r.cfg.Store.Read(func(st *state.State) { id, tag = resolve(st, proto.ChunkID(replica.Chunk), replica.Tag) })
	if tag.IsZero() || !absent || !isWholeClone(replica) || !r.isLate(node) {
		return id, nil
	}
	old, ok := r.replacedBy(tag)
	r.cfg.Store.Read(func(st *state.State) { ok = ok && !st.Reflinked(old.ID) })
	if !ok || !slices.Contains(old.Chain, node) || r.cfg.Nodes.Exists(old) {
		return 0, nil
	}
	unlock, ok := r.cfg.Locks.TryLock(old.ID)
	if !ok {
		return 0, proto.Busy
	}
	defer unlock()
	result, err := r.cfg.Store.Propose(cloneAdoption(tag, old, newest{proto.Version(replica.Version), []proto.NodeID{node}}))
	if err != nil {
		return 0, err
	}
	return result.Chunks[0].ID, nil
}

// isLate reports whether a chunkserver had no say in step 2.
func (r *Reconciler) isLate(node proto.NodeID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.reports[node].isComplete()
}
