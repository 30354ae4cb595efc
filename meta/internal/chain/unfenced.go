package chain

import (
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// The resync of a dead writer's chunk may change bytes that were never acknowledged, and a snapshot
// must not be seen to change. So a shared chunk is neither shown nor cloned while it is queued for
// fencing, and a snapshot first logs such chunks, which keeps them queued in later terms.

// markBatch bounds the chunks in one log record.
const markBatch = 4096

// OutOfReach reports whether a file is under construction, and only chunkservers that are down can
// tell its length.
func (m *Manager) OutOfReach(ino proto.InodeID) bool {
	c, growing := m.lastChunk(ino)
	return growing && m.outOfReach(c)
}

func (m *Manager) outOfReach(c state.Chunk) bool {
	members := m.cfg.Nodes.Members(c)
	mayAnswer := func(x registry.Member) bool { return health.Eligible(x, c) || x.Connected && !x.Known }
	return !slices.ContainsFunc(members, mayAnswer) && slices.ContainsFunc(members, func(x registry.Member) bool { return !x.Connected })
}

// SecureUnfenced precedes a snapshot of some volumes. Each chunk there that an expired session may
// have been writing is fenced on the members that answer, or else logged as unfenced. Busy, with a
// wire.FileError, means that one is neither yet.
func (m *Manager) SecureUnfenced(ctx context.Context, volumes state.VolumeSet) error {
	m.requeued.Do(m.requeueOutOfReach)
	var growing []proto.InodeID
	m.cfg.Store.Read(func(st *state.State) {
		for volume := range volumes {
			growing = append(growing, st.GrowingIn(volume)...)
		}
	})
	for _, ino := range growing {
		if c, ok := m.lastChunk(ino); ok && c.Committed && m.outOfReach(c) {
			m.fencing.addFailed(ino, c.ID)
		}
	}
	var marks []state.UnfencedChunk
	for _, c := range m.unloggedIn(volumes) {
		switch {
		case m.fencing.untried(c.ID):
			return wire.BusyWith(c.Inode, "%s, which an expired session was writing, is still being recovered")
		case !m.outOfReach(c) && m.fenceInPlaceNow(ctx, c.ID):
		default:
			marks = append(marks, state.UnfencedChunk{Chunk: c.ID, Version: c.Version, Inode: c.Inode})
		}
	}
	for batch := range slices.Chunk(marks, markBatch) {
		if result, err := m.cfg.Store.Propose(&state.MarkUnfenced{Chunks: batch}); result.Kind == proto.NoSpace {
			return wire.BusyWith(batch[0].Inode, fmt.Sprintf("%%s and other files that expired sessions were writing have over %d chunks "+
				"on chunkservers that are down; bring those back, or remove the files", state.MaxUnfenced))
		} else if err != nil {
			return err
		}
	}
	return nil
}

// requeueOutOfReach queues the chunks of expired sessions that an earlier term cannot be known to
// have fenced, because their chunkservers are down.
func (m *Manager) requeueOutOfReach() {
	var tombstones []*state.Tombstone
	if m.fencing.suspectsAll() {
		m.cfg.Store.Read(func(st *state.State) { tombstones = st.Tombstones() })
	}
	for _, t := range tombstones {
		for _, file := range t.Inodes {
			m.cfg.Store.Read(func(st *state.State) {
				st.FileChunks(file.Inode, 0, math.MaxInt, func(c state.Chunk) bool {
					if c.Committed && !c.Shared() && m.outOfReach(c) {
						m.fencing.addFailed(file.Inode, c.ID)
					}
					return true
				})
			})
		}
	}
}

// unloggedIn lists the unfenced chunks that some volumes may have, unless the log knows them as such.
// Their Inode is the file that was being written. Any file may have a shared one by now.
func (m *Manager) unloggedIn(volumes state.VolumeSet) (chunks []state.Chunk) {
	for batch := range slices.Chunk(m.Unfenced(), store.ScanBatch) {
		m.cfg.Store.Read(func(st *state.State) {
			for _, id := range batch {
				c, live := st.Chunk(id)
				if live && !c.Coded() && st.MayBeIn(c, volumes) && !st.IsUnfenced(c) {
					c.Inode = m.fencing.fileOf(id)
					chunks = append(chunks, c)
				}
			}
		})
	}
	return chunks
}

// fenceInPlaceNow takes the chunk's lock, and reports whether the chunk has left the queue.
func (m *Manager) fenceInPlaceNow(ctx context.Context, id proto.ChunkID) bool {
	unlock, err := m.cfg.Locks.Lock(ctx, id)
	if err != nil {
		return false
	}
	defer unlock()
	if c, live := m.cfg.Store.Chunk(id); live && m.fencing.has(id) && m.fenceInPlace(ctx, c) != nil {
		return false
	}
	m.fencing.finish(id, false)
	return true
}

// fenceInPlace is Fence for a chain that cannot be brought up to min-replicas. The absent members
// stay in it and lag, so they are resynced before they serve. The caller holds the chunk's lock.
func (m *Manager) fenceInPlace(ctx context.Context, c state.Chunk) error {
	h := m.Health(c)
	nodes := slices.Concat(h.Sources(), h.Lagging())
	if len(nodes) == 0 {
		return unavailable("no connected member of the chain has a good replica")
	}
	_, err := m.raise(ctx, c, nodes, "a snapshot has the chunk of an expired session")
	return err
}

// fenceShared is Fence for a chunk that nobody will write to, and that any replica can serve.
func (m *Manager) fenceShared(ctx context.Context, c state.Chunk) error {
	if err := m.Fence(ctx, c); err == nil {
		return nil
	}
	if now, live := m.cfg.Store.Chunk(c.ID); !live || now.Version != c.Version {
		return nil
	}
	return m.fenceInPlace(ctx, c)
}
