package store

import (
	"fmt"
	"math"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// The leader keeps the state within the memory of the smallest master. It decides before it logs a
// command, so the members cannot diverge, and a replay refuses nothing.

// maxProcessReserve is the most that is set aside for what does not grow with the state: the
// runtime, connections, locks, and the log's queue and tail.
const maxProcessReserve = 512 << 20

// Limit is the bytes of state from which growth is refused.
type Limit uint64

// NoLimit applies while no master's memory is known.
const NoLimit Limit = math.MaxInt64 / 2

// LimitFor returns the limit for a master with so many bytes of memory, or with 0 an unknown amount.
// As much again is left for the pages that change during a checkpoint, for garbage and for leases.
func LimitFor(memory int64) Limit {
	if memory <= 0 {
		return NoLimit
	}
	return Limit(memory-min(memory/2, maxProcessReserve)) / 2
}

// ForHeavy is the limit for heavy users. The rest is for the others, so that one user cannot stop all.
func (l Limit) ForHeavy() uint64 { return uint64(l - l/10) }

// Heavy is the weight from which a user is heavy.
func (l Limit) Heavy() uint64 { return uint64(l / 16) }

// admit refuses in stages. Clients stop buffering at the limit, so the next quarter takes the chunks
// for what they have buffered. A heavy user's chunks get only half of the way there, or they would stop
// the others' files. A deletion is refused only if it would add to a snapshot.
func (l Limit) admit(d state.Demand) error {
	var why string
	switch {
	case d.Growth == state.Grows && d.Total() >= uint64(l), d.Growth == state.Completes && d.Held >= uint64(l+l/4):
		why = "is full; delete files, attributes or snapshots"
	case d.Weight >= l.Heavy() && (d.Growth == state.Grows && d.Total() >= l.ForHeavy() ||
		d.Growth == state.Completes && d.Total() >= uint64(l-l/20)):
		why = fmt.Sprintf("is nearly full, and user %d has about %d MiB of it; delete files, attributes or snapshots", d.UID, d.Weight>>20)
	case d.Growth == state.Preserves && d.Held >= uint64(l+l/2):
		why = "is full, and a snapshot would keep what is deleted; delete the snapshot first"
	default:
		return nil
	}
	return proto.E(proto.NoSpace, "", "", fmt.Sprintf("the masters' memory for metadata (%d MiB) %s", l>>20, why))
}

// SetMemory gives the bytes of memory of the smallest master.
func (s *Store) SetMemory(smallest int64) { s.machine.limit.Store(uint64(LimitFor(smallest))) }

// Memory returns the state's use of memory and its limit. It takes no lock.
func (s *Store) Memory() (used uint64, limit Limit) {
	return s.machine.used.Load(), Limit(s.machine.limit.Load())
}

// Admit returns NoSpace if the masters lack the memory for a command. Propose calls it.
func (s *Store) Admit(c state.Command) error {
	used, limit := s.Memory()
	if used < limit.ForHeavy() {
		return nil
	}
	var d state.Demand
	s.Read(func(st *state.State) { d = state.DemandOf(st, c) })
	return limit.admit(d)
}

// MemoryFull reports whether nobody may add metadata.
func (s *Store) MemoryFull() bool {
	used, limit := s.Memory()
	return used >= uint64(limit)
}

// maxQueued is more than the operations that a client can have queued.
const maxQueued = 64 << 20

// NearMemoryLimit reports whether a user is heavy and about to be refused. What that user's client
// queues from here on could use up the room that is left for the others.
func (s *Store) NearMemoryLimit(uid uint32) (near bool) {
	used, limit := s.Memory()
	if used >= limit.ForHeavy()-min(uint64(limit)/10, maxQueued) {
		s.Read(func(st *state.State) { near = state.WeightOf(st, uid) >= limit.Heavy() })
	}
	return near
}
