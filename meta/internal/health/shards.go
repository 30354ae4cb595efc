package health

import (
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// Shards is the condition of a coded chunk at one moment.
//
// A shard has the same bytes at every version, so one that lags can be read. One that is unclean
// has no equal to be resynced from and never becomes authoritative: only its logged checksum can
// clear it.
type Shards struct {
	Chunk   state.Chunk
	Members []registry.Member // the holder of each shard
}

// Readable reports whether a shard is known to be sound and can be read. One on an unreachable
// chunkserver counts only if the others are too few.
func (s Shards) Readable(i int) bool {
	reachable := func(i int) bool { return s.sound(i) && s.Members[i].Unreachable == 0 }
	return reachable(i) || s.sound(i) && s.Count(reachable) < int(s.Chunk.Coding.Data)
}

func (s Shards) sound(i int) bool {
	m := s.Members[i]
	return m.Alive && m.Holds.Version != 0 && m.Holds.Version <= s.Chunk.Coding.Shards[i].Version && m.Holds.Sound()
}

// Verifiable reports whether a shard is not readable, but may turn out to match its checksum.
func (s Shards) Verifiable(i int) bool {
	m := s.Members[i]
	return m.Connected && m.Holds.Version != 0 && !m.Holds.Sound() && !m.Holds.Corrupt
}

// Count returns how many shards satisfy a condition.
func (s Shards) Count(is func(i int) bool) (count int) {
	for i := range s.Members {
		if is(i) {
			count++
		}
	}
	return count
}

// Margin is how many more shards the chunk can lose. If it is negative, the chunk cannot be read.
func (s Shards) Margin() int { return s.Count(s.Readable) - int(s.Chunk.Coding.Data) }

// Others lists the holders of all shards but one.
func (s Shards) Others(but int) (nodes []proto.NodeID) {
	for i, m := range s.Members {
		if i != but {
			nodes = append(nodes, m.Node)
		}
	}
	return nodes
}
