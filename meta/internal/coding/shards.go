package coding

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// repairOf returns None, Verify or Rebuild for a shard. Like a replica, a shard whose chunkserver is
// silent, reporting or in maintenance is waited for.
func (m *Manager) repairOf(h health.Shards, i int) Task {
	member := h.Members[i]
	inPlace := member.Connected && !member.Holds.Failing
	awaited := member.Silence < m.cfg.DeadAfter+m.cfg.Delay && member.Gone < m.cfg.Delay && !(member.Connected && member.Known)
	awaited = awaited || member.Unreachable > 0 && member.Unreachable < m.cfg.DeadAfter+m.cfg.Delay
	switch {
	case inPlace && (h.Verifiable(i) || h.Readable(i) && member.Holds.Version < h.Chunk.Coding.Shards[i].Version):
		return Verify
	case onFailedDisk(h, i): // it is copied from there, so the other shards are not needed
		return Rebuild
	case h.Good(i), awaited, h.Margin() < 0:
		return None
	}
	return Rebuild
}

// onFailedDisk reports whether a shard that may be intact can be read from a failed disk.
func onFailedDisk(h health.Shards, i int) bool {
	return h.Members[i].Connected && h.Members[i].Holds.Failing && h.WillServe(i)
}

// step puts one shard on a chunkserver, which may be its present one.
type step struct {
	shard  int
	target proto.NodeID
}

// planRepair repairs all shards of a chunk at once, as far as chunkservers are free.
func (m *Manager) planRepair(c state.Chunk, req Request) Job {
	h, holders := m.cfg.Chains.Shards(c), c.Coding.Nodes()
	var steps []step
	var nodes []proto.NodeID
	blocked := false
	for i := range holders {
		target := holders[i]
		switch task := m.repairOf(h, i); {
		case task == None || task > req.Task:
			continue
		case task == Rebuild:
			target = m.placeShard(h, holders, i, req)
		case !h.Readable(i) && h.Margin() >= 0: // if it is wrong, its holder may have no room for another
			target = cmp.Or(m.placeShard(h, holders, i, req), target)
		}
		if target == 0 || req.Busy(target) || slices.Contains(nodes, target) {
			blocked = true
			continue
		}
		holders[i], steps, nodes = target, append(steps, step{i, target}), append(nodes, target)
		req.UsesReserve = false
	}
	if len(steps) == 0 {
		return Job{Blocked: blocked}
	}
	return m.job(c, "repair of shards", &m.repairs, nodes, func(ctx context.Context) error {
		errs := make([]error, len(steps))
		syncx.Each(steps, len(steps), func(i int, s step) { errs[i] = m.putShard(ctx, c, s, req.Rate) })
		return errors.Join(errs...)
	}).storing(nodes, ShardBytes(c))
}

func (m *Manager) planMove(c state.Chunk, req Request) Job {
	h, holders, topology := m.cfg.Chains.Shards(c), c.Coding.Nodes(), m.cfg.Nodes.Topology()
	i := slices.Index(holders, req.From)
	if req.From == 0 {
		i = m.shardToMove(topology, h)
	}
	if i < 0 || !h.Readable(i) || !h.Members[i].Connected {
		return Job{}
	}
	target := m.placeShard(h, holders, i, req)
	if target == 0 || req.Busy(holders[i]) {
		return Job{Blocked: true}
	}
	if !permitsMove(topology, h, step{i, target}, req) {
		return Job{}
	}
	return m.job(c, "move of a shard", &m.changes, []proto.NodeID{holders[i], target}, func(ctx context.Context) error {
		return m.putShard(ctx, c, step{i, target}, req.Rate)
	}).storing([]proto.NodeID{target}, ShardBytes(c))
}

// putShard logs the target only when it has the shard. The new version clears an accusation, keeps
// a late command from deleting the shard, and lets a restore find where it went.
func (m *Manager) putShard(ctx context.Context, planned state.Chunk, s step, rate uint64) error {
	id := planned.Coding.Shards[s.shard].ID
	unlock, err := m.cfg.Locks.Lock(ctx, id) // it keeps package gc from deleting the copy
	if err != nil {
		return err
	}
	defer unlock()
	c, _ := m.cfg.Store.Chunk(planned.ID)
	if !c.Coded() || c.Coding.Shards[0].ID != planned.Coding.Shards[0].ID {
		return errChanged
	}
	h, shard := m.cfg.Chains.Shards(c), c.Shard(s.shard)
	if m.cfg.Nodes.Holds(s.target, shard).Version > shard.Version {
		return proto.E(proto.WrongVersion, "overwrite", command.Subject(shard), "the chunkserver has a version that is newer than the log")
	}
	if lagging := s.target == shard.Chain[0] && h.Readable(s.shard) && !h.Members[s.shard].Holds.Failing; !lagging {
		shards, salvage := chain.DescribeShards(h), onFailedDisk(h, s.shard) && !h.Readable(s.shard)
		if holder := h.Members[s.shard]; salvage { // the logged checksum decides whether it is intact
			shards.Shards[s.shard].Replica.Address, shards.Shards[s.shard].Version = holder.Address, uint64(holder.Holds.Version)
		}
		if err := m.cfg.Commands.Rebuild(ctx, s.target, shard, shards, salvage, rate); err != nil {
			return err
		}
		set := &state.SetChain{Chunk: id, From: shard.Version, To: shard.Version.Next(), Chain: []proto.NodeID{s.target}}
		if _, err := m.cfg.Store.Propose(set); err != nil {
			return err
		}
		shard.Version = set.To
	}
	_, err = m.cfg.Commands.SetVersion(ctx, s.target, shard, command.VersionOptions{})
	return err
}
