package store

import (
	"io"
	"sync"
	"sync/atomic"

	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/meta/wal"
	"github.com/distrifs/distrifs/proto"
)

// machine adapts the state to the log.
type machine struct {
	records atomic.Pointer[published]

	mu       sync.RWMutex // protects the fields below and everything in st
	st       *state.State
	observer Observer // nil between terms
}

var (
	_ wal.Machine     = (*machine)(nil)
	_ wal.Prioritizer = (*machine)(nil)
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
	switch c := command.(type) {
	case *state.SetChain:
		ids = []proto.ChunkID{c.Chunk}
	case *state.Commit:
		ids = c.Chunks
	case *state.Unseal:
		ids = []proto.ChunkID{c.Chunk}
	case *state.CommitShards:
		first, _ := st.Chunk(c.First)
		ids = []proto.ChunkID{first.ShardOf}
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

func (m *machine) Restore(r io.Reader) error {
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

// Pinned names the changes of identities and CAs. A master that had forgotten one could not renew
// its own certificate or another master's, and without those the masters cannot elect a leader.
func (*machine) Pinned(op uint8) bool { return state.Op(op) == state.OpPutRecords }

// Essential names the commands that a full log disk does not refuse. Any other command has a
// caller that can take ENOSPC without losing anything.
func (*machine) Essential(op uint8) bool {
	switch state.Op(op) {
	case state.OpAssignChunks, state.OpTakeClone, state.OpUnseal, state.OpCommit, state.OpCommitGrowing, state.OpCommitBlocks:
		return true // they complete writes that have already returned
	case state.OpRecoverLength, state.OpAnnounceWrite, state.OpSetFootprint:
		return true // reads and overwrites wait for them
	case state.OpSetFence, state.OpSetVolumeLock:
		return true // writers wait for them
	case state.OpSetMirror:
		return true // it releases snapshots, and reports that the disk is full
	case state.OpSetChain, state.OpEndSession, state.OpExpireSession:
		return true // they fence failed chunkservers and clients
	case state.OpBeginEpoch, state.OpRegisterNode, state.OpSetSite, state.OpOpenSession, state.OpSetTimeouts, state.OpSetSilence:
		return true // without them a restarted process cannot even read
	case state.OpPutRecords, state.OpBindSession:
		return true // peers must be able to connect, and operators to revoke them
	case state.OpReap, state.OpDropAssigned, state.OpDropTombstones, state.OpDropTrash, state.OpDeleteSnapshot, state.OpFreeSnapshot:
		return true // they free chunks, which may be on the same disk
	}
	return false
}
