package store

import (
	"io"
	"sync"
	"sync/atomic"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/wal"
	"github.com/distrifs/distrifs/proto"
)

// machine adapts the state to the log.
type machine struct {
	records     atomic.Pointer[published]
	used, limit atomic.Uint64 // of memory; see memory.go

	mu       sync.RWMutex // protects the fields below and everything in st
	st       *state.State
	observer Observer // nil between terms
}

var (
	_ wal.Machine     = (*machine)(nil)
	_ wal.Prioritizer = (*machine)(nil)
	_ wal.Historian   = (*machine)(nil)
	_ wal.Pinner      = (*machine)(nil)
)

// Apply returns a state.Result, or an error that ends recovery before the disk is changed.
func (m *machine) Apply(record wal.Record) any {
	command, err := state.Decode(state.Op(record.Op), record.Data)
	if err != nil {
		// The checksum is valid, so a later release wrote the record.
		return &proto.Error{Kind: proto.NewerFormat, Op: "replay log",
			Detail: "unknown operation; use the release that wrote this log, or a later one", Err: err}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	defer m.publish()
	if m.observer == nil {
		return m.st.Apply(record.Index, command)
	}
	before := chunksOf(m.st, command)
	result := m.st.Apply(record.Index, command)
	m.observer(m.st, command, before, &result)
	return result
}

// chunksOf returns the live chunks that a command commits or gives another chain.
func chunksOf(st *state.State, command state.Command) (chunks []state.Chunk) {
	var ids []proto.ChunkID
	switch effects := state.EffectsOf(command); {
	case effects.Commit != nil:
		ids = effects.Commit.Chunks
	case effects.ByShard:
		shard, _ := st.Chunk(effects.Rechains)
		ids = []proto.ChunkID{shard.ShardOf}
	case effects.Rechains != 0:
		ids = []proto.ChunkID{effects.Rechains}
	}
	for _, id := range ids {
		if c, ok := st.Chunk(id); ok {
			chunks = append(chunks, c)
		}
	}
	return chunks
}

func (m *machine) Snapshot() (wal.Snapshot, error) { return m.freeze(), nil }

func (m *machine) freeze() *state.Snapshot {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.st.Snapshot()
}

// Restore gives up the old state first, so that a follower needs no memory for two. The group fails
// if it cannot load the leader's snapshot, and a start then recovers the old state from the disk.
func (m *machine) Restore(r io.Reader) error {
	m.mu.Lock()
	// Recovery may go on with an empty state, and a term that is still ending must not see files vanish.
	if m.st.Config().ChunkSize != 0 && m.observer == nil {
		m.st = state.Hollow(m.st)
	}
	m.mu.Unlock()
	st, err := state.Load(r)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.st = st
	m.publish()
	return nil
}

func (m *machine) Position() (epoch, index uint64) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	now := state.HistoryOf(m.st).Now
	return uint64(now.Epoch), now.Index
}

func (m *machine) Includes(epoch, index uint64) bool {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return state.Includes(m.st, state.Position{Epoch: proto.Epoch(epoch), Index: index})
}

func (*machine) Pinned(op uint8) bool    { return state.Pinned(state.Op(op)) }
func (*machine) Essential(op uint8) bool { return state.Essential(state.Op(op)) }

func (*machine) WrappedOp(op uint8, data []byte) uint8 {
	return uint8(state.WrappedOp(state.Op(op), data))
}
