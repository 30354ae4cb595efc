package chain

import (
	"context"
	"math"
	"slices"
	"sync"

	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// RecoverLength logs the length of a file under construction whose writer is gone. It fences the
// last chunk and takes the length that the connected good replicas have in common, even if fencing
// failed. It returns false and no error if the length is unknown until a chunkserver returns.
//
// Such a writer syncs its appends without telling the master. It relies on that only if its lease
// is still valid when the sync ends, so every synced byte is on all replicas before they are asked.
// The length of a replica that has lost power may have gaps, which resyncFrom has had it cut off.
func (m *Manager) RecoverLength(ctx context.Context, ino proto.InodeID) (known bool, err error) {
	c, growing := m.lastChunk(ino)
	if !growing {
		return true, nil
	}
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	unlock, err := m.cfg.Locks.Lock(ctx, c.ID)
	if err != nil {
		return false, proto.Unavailable
	}
	defer unlock()
	if c, growing = m.lastChunk(ino); !growing { // another request has recovered it
		return true, nil
	}
	if !c.Committed {
		switch m.findAnnounced(ctx, c) {
		case health.Pending:
			return false, nil
		case health.Lost:
			_, err := m.cfg.Store.Propose(&state.RecoverLength{Inode: ino, Now: store.Time(m.cfg.Now())})
			return err == nil, err
		}
	}
	var fenceErr error
	if !c.Coded() {
		fenceErr = m.Fence(ctx, c)
	}
	if c, growing = m.lastChunk(ino); !growing {
		return true, nil
	}
	recovery := &state.RecoverLength{Inode: ino, Now: store.Time(m.cfg.Now())}
	length, answered := m.commonLength(ctx, c)
	switch h := m.Health(c); {
	case !c.Committed && c.Version.Age() > 0: // a power cut may have left gaps in it
	case answered:
		recovery.Size = c.Index*m.chunkSize + length
	case m.isLost(h):
		if slices.ContainsFunc(h.Members, mayReturn) {
			return false, nil
		}
		m.cfg.Log.ErrorContext(event.Says("inode {inode} may lack the end that a dead client wrote"),
			"the last chunk of a file has no replica left: keeping the last committed length",
			"inode", uint64(ino), "chunk", c.ID)
	case fenceErr != nil:
		return false, fenceErr
	default:
		return false, proto.E(proto.Unavailable, "recover length of", wire.InodeName(ino),
			"no chunkserver with its last chunk answers")
	}
	_, err = m.cfg.Store.Propose(recovery)
	if err == nil && !c.Committed && recovery.Size > 0 {
		if m.writers.remove(c.ID); fenceErr != nil {
			m.fencing.add(ino, []proto.ChunkID{c.ID})
		}
	}
	return err == nil, err
}

// findAnnounced asks all members about an announced chunk, whose replicas may be newer than their
// heartbeats. Lost means that its close has not returned, or that a power cut has taken the data.
func (m *Manager) findAnnounced(ctx context.Context, c state.Chunk) health.Status {
	m.query(ctx, c, nil)
	connected := m.Health(c).Select(func(x registry.Member) bool { return x.Connected })
	failed := m.cfg.Commands.Each(connected, "replica query", c, func(node proto.NodeID) error {
		return m.cfg.Commands.Query(ctx, node, c.ID)
	})
	answered, silent, neverArrived := health.Without(connected, failed...), false, false
	for _, x := range m.cfg.Nodes.Members(c) {
		switch {
		case !slices.Contains(answered, x.Node):
			silent = silent || !x.Decommissioned
		case health.Eligible(x, c) && x.Holds.Whole():
			return health.Good
		case x.Holds.Version == 0 && c.Version == health.FirstVersion && !x.LostPower:
			neverArrived = true
		}
	}
	if silent && !neverArrived {
		return health.Pending
	}
	return health.Lost
}

// lastChunk returns the chunk that a file ends in, if the file is under construction.
func (m *Manager) lastChunk(ino proto.InodeID) (c state.Chunk, growing bool) {
	m.cfg.Store.Read(func(st *state.State) { c, growing = st.Growing(ino) })
	return c, growing
}

// commonLength returns the length of the shortest good replica that answers. They sync first, because
// the log takes that length for durable, unless the chunk is only announced.
func (m *Manager) commonLength(ctx context.Context, c state.Chunk) (shortest uint64, answered bool) {
	if c.Coded() { // a snapshot has shared it; see unfenced.go
		return c.Coding.Length, true
	}
	var mu sync.Mutex
	shortest = math.MaxUint64
	m.cfg.Commands.Each(m.Health(c).Sources(), "length query", c, func(node proto.NodeID) error {
		replica, err := m.cfg.Commands.SetVersion(ctx, node, c, command.VersionOptions{Sync: c.Committed})
		if err == nil {
			mu.Lock()
			defer mu.Unlock()
			shortest, answered = min(shortest, replica.GetLength()), true
		}
		return err
	})
	return shortest, answered
}
