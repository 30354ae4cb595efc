package coding

import (
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
)

// NeedsReserve reports whether a task that Examine has found can be done only with space that is
// kept for writers. bytes is the length of the chunk.
func (sc *Scan) NeedsReserve(c state.Chunk, task Task, bytes uint64) bool {
	switch spare := sc.topology.KeepingReserve(); task {
	case Rebuild:
		return !sc.m.CanRepair(spare, sc.m.cfg.Chains.Shards(c))
	case Move:
		return sc.m.shardToMove(spare, sc.m.cfg.Chains.Shards(c)) < 0
	case Encode:
		return sc.topology.NeedsReserve(policyRule(c.Policy), bytes/uint64(c.Policy.Data))
	case Decode:
		return sc.topology.NeedsReserve(registry.ReplicaRule(c.Policy.ColdTier()), bytes)
	}
	return false
}
