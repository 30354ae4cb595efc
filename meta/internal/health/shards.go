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

// Good reports whether a shard counts as redundancy.
func (s Shards) Good(i int) bool { return s.sound(i) && s.Members[i].Dependable() }

// Readable reports whether a shard is known to be sound, and readers should try it. One on an
// unreachable chunkserver or an offline disk is tried only if the others are too few.
func (s Shards) Readable(i int) bool {
	responds := func(i int) bool { return s.sound(i) && s.Members[i].Unreachable == 0 && !s.Members[i].Holds.Offline() }
	return responds(i) || s.sound(i) && s.Count(responds) < int(s.Chunk.Coding.Data)
}

// WillServe reports whether a shard can be read, now or after it has been verified.
func (s Shards) WillServe(i int) bool {
	return (s.Readable(i) || s.Verifiable(i)) && !s.Members[i].Holds.Offline()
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
func (s Shards) Margin() int {
	return s.Count(func(i int) bool { return s.Readable(i) && s.WillServe(i) }) - int(s.Chunk.Coding.Data)
}

// Others lists the holders of all shards but one.
func (s Shards) Others(but int) (nodes []proto.NodeID) {
	for i, m := range s.Members {
		if i != but {
			nodes = append(nodes, m.Node)
		}
	}
	return nodes
}
