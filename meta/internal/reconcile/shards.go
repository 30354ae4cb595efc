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

// A chunk that was encoded after the backup has lost the replicas that the backup lists, and its
// shards have ids that the backup does not know. But each shard ends with a description of its
// group, which the master asks for in steps 1 and 3. In step 2 it logs the group with new ids,
// because the old ones may be taken. In step 3 the chunkservers rename their shards.

// undescribed lists the replicas of a page that are shards of no coded chunk in the log.
func (r *Reconciler) undescribed(page *pb.Inventory) (ids []uint64) {
	r.cfg.Store.Read(func(st *state.State) {
		for _, replica := range page.GetReplicas() {
			if !proto.Version(replica.Version).OfShard() || replica.Corrupt {
				continue
			}
			if c, _ := st.Chunk(proto.ChunkID(replica.Chunk)); !c.IsShard() || !c.Committed {
				ids = append(ids, replica.Chunk)
			}
		}
	})
	return ids
}

// owner names the chunk of a shard: by its id, or by its tag if it is a clone that the log lacks.
type owner struct {
	chunk proto.ChunkID
	tag   clonetag.Tag
}

// group identifies one encoding of a chunk. Attempts with the same result are the same group.
type group struct {
	owner
	version proto.Version
	state.Layout
	length    uint64
	checksums [proto.MaxDataShards + proto.MaxParityShards]uint64
}

// foundShard is a shard that a chunkserver has described.
type foundShard struct {
	group
	index int
}

// parseShard returns false for a description that is missing or out of range.
func parseShard(st *state.State, found *pb.FoundShard) (s foundShard, ok bool) {
	c := found.GetCoding()
	if c.GetData() > proto.MaxDataShards || c.GetParity() > proto.MaxParityShards || c.GetMatrix() > math.MaxUint8 ||
		len(c.GetShards()) != int(c.GetData()+c.GetParity()) || int(found.Index) >= len(c.GetShards()) {
		return s, false
	}
	s = foundShard{index: int(found.Index), group: group{
		version: proto.Version(c.Version), length: c.Length,
		Layout: state.Layout{Data: uint8(c.Data), Parity: uint8(c.Parity), Matrix: uint8(c.Matrix), Cell: c.Cell},
	}}
	s.chunk, s.tag = resolve(st, proto.ChunkID(c.Chunk), found.Tag)
	for i, shard := range c.Shards {
		s.checksums[i] = shard.GetChecksum()
	}
	return s, true
}

// foundGroup is a group with the holder of each shard, or 0.
type foundGroup struct {
	group
	nodes []proto.NodeID
	count int
}

// newestGroups returns, for each chunk, the newest group that has enough shards to be decoded.
func (r *Reconciler) newestGroups() map[owner]*foundGroup {
	all, newest := map[group]*foundGroup{}, map[owner]*foundGroup{}
	for _, node := range r.reporters() {
		for _, s := range r.reports[node].shards {
			g := all[s.group]
			if g == nil {
				g = &foundGroup{group: s.group, nodes: make([]proto.NodeID, s.Shards())}
				all[s.group] = g
			}
			if g.nodes[s.index] == 0 {
				g.nodes[s.index], g.count = node, g.count+1
			}
			best := newest[g.owner]
			if g.count >= int(g.Data) && (best == nil || cmp.Or(cmp.Compare(g.version, best.version), g.count-best.count) > 0) {
				newest[g.owner] = g
			}
		}
	}
	return newest
}

// adoptGroups is the part of step 2 for shards. It follows the adoption of newer replicas, so a
// group that is older than those is not adopted. replicated tells whether a chunk has replicas at
// its logged version; an encoding that may be unfinished does not replace those.
func (r *Reconciler) adoptGroups(generation uint32, replicated func(proto.ChunkID) bool) (adopted int, err error) {
	groups := r.newestGroups()
	if len(groups) == 0 {
		return 0, nil
	}
	// The new ids must differ from all that the chunkservers hold.
	if _, err := r.cfg.Store.Propose(&state.Restore{Epoch: r.restored.Epoch, Generation: generation, Pending: true}); err != nil {
		return 0, err
	}
	for _, g := range slices.SortedFunc(maps.Values(groups), func(a, b *foundGroup) int { return cmp.Compare(a.chunk, b.chunk) }) {
		id := g.chunk
		c, _ := r.cfg.Store.Chunk(id)
		if !c.Committed || g.version < c.Version || g.version == c.Version && g.count < g.Shards() && replicated(id) {
			continue
		}
		for i := range g.nodes { // repair finds that it lacks the shard
			g.nodes[i] = cmp.Or(g.nodes[i], slices.Max(g.nodes))
		}
		adopt := &state.AdoptShards{
			AssignShards: state.AssignShards{Chunk: id, Version: g.version, Layout: g.Layout, Nodes: g.nodes},
			Length:       g.length, Checksums: g.checksums[:g.Shards()],
		}
		if err := r.cfg.Store.Submit(adopt, func(state.Result, error) {}); err != nil {
			return adopted, err
		}
		adopted++
	}
	return adopted, nil
}

// renaming decides on a described shard in step 3. It returns nil if the log has no use for it. A
// chunkserver that was late, and so had no say in step 2, gets the shards that are missing.
func (r *Reconciler) renaming(node proto.NodeID, found *pb.FoundShard, late bool) (*pb.ShardRenaming, error) {
	var s foundShard
	var ok bool
	r.cfg.Store.Read(func(st *state.State) { s, ok = parseShard(st, found) })
	c, _ := r.cfg.Store.Chunk(s.chunk)
	if !ok || !c.Coded() || c.Coding.Version != s.version || c.Coding.Layout != s.Layout || c.Coding.Length != s.length {
		return nil, nil
	}
	// The checksums of data shards are made of CRCs, which other contents may share. Those of the
	// parity then tell the encodings apart.
	for i, shard := range c.Coding.Shards {
		if shard.Checksum != s.checksums[i] {
			return nil, nil
		}
	}
	shard := c.Shard(s.index)
	if shard.Chain[0] != node {
		if !late || r.cfg.Nodes.Exists(shard) {
			return nil, nil
		}
		var err error
		if shard, err = r.adoptNow(shard, shard.Version.Next(), node); err != nil {
			return nil, err
		}
	}
	return &pb.ShardRenaming{From: found.Chunk, To: uint64(shard.ID), Version: uint64(shard.Version)}, nil
}

// sortShards completes the answer to a page of step 3.
func (r *Reconciler) sortShards(node proto.NodeID, page *pb.Inventory, next *pb.Reconciliation) error {
	late := r.isLate(node)
	for _, found := range page.GetShards() {
		renaming, err := r.renaming(node, found, late)
		switch {
		case err != nil:
			return err
		case renaming != nil:
			next.Rename = append(next.Rename, renaming)
		default:
			next.Quarantine = append(next.Quarantine, found.Chunk)
		}
	}
	return nil
}
