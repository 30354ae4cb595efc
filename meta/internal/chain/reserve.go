package chain

import (
	"context"
	"math"
	"sync"

	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

const (
	// maxReserveChains bounds the chains that one reservation tries.
	maxReserveChains = 16
	parallelReleases = 32
)

// Reserve has every member of a chunk's chain durably allocate blocks, which are numbered within the
// chunk. It replaces the chain as a failed write would. added are the blocks that were not reserved
// before; after an error, some members may still have them.
//
// The errors are those of ReportFailure. NotFound: the file has another chunk there now, or none.
func (m *Manager) Reserve(ctx context.Context, id proto.ChunkID, blocks, added blockset.Set) error {
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	busy := unavailable("the chain is being changed; try again")
	unlock, err := m.cfg.Locks.Lock(ctx, id)
	if err != nil {
		return busy
	}
	return m.detach(ctx, busy, func(ctx context.Context) error {
		defer unlock()
		switch c, live := m.cfg.Store.Chunk(id); {
		case !live || c.Shared():
			return proto.NotFound
		case !c.Committed && m.holdsOnlyDeadWrites(c):
			return m.discard(c, "may hold data of an expired session")
		default:
			return m.reserve(ctx, c, blocks, added)
		}
	})
}

// TryReserve is Reserve that fails with Busy where that would wait or change the chain. Only if the
// chunk is fresh does it create replicas, because a commit of its data may be on its way. It syncs
// nothing, so the client must treat the reservation as an unsynced write.
func (m *Manager) TryReserve(ctx context.Context, id proto.ChunkID, blocks blockset.Set, fresh bool) error {
	unlock, ok := m.cfg.Locks.TryLock(id)
	if !ok {
		return proto.Busy
	}
	defer unlock()
	c, live := m.cfg.Store.Chunk(id)
	if !live || c.Shared() || c.Changed || c.Coded() || !c.Committed && (m.Abandoned(c) || m.hasUnfencedWriter(id)) {
		return proto.Busy
	}
	c.Committed = c.Committed || !fresh
	failed := m.cfg.Commands.Each(c.Chain, "reserve", c, func(node proto.NodeID) error { return m.cfg.Commands.Reserve(ctx, node, c, blocks, false) })
	if len(failed) > 0 {
		return proto.Busy
	}
	return nil
}

func (m *Manager) reserve(ctx context.Context, c state.Chunk, blocks, added blockset.Set) (err error) {
	var mu sync.Mutex
	var allFull []proto.NodeID // in any chain so far: they may well report space, but too little
	for range maxReserveChains {
		var faulty []proto.NodeID
		var full int
		failed := m.cfg.Commands.Each(c.Chain, "reserve", c, func(node proto.NodeID) error {
			err := m.cfg.Commands.Reserve(ctx, node, c, blocks, true)
			mu.Lock()
			defer mu.Unlock()
			switch proto.KindOf(err) {
			case proto.OK, proto.WrongVersion: // it has yet to learn the version
			case proto.NoSpace:
				allFull, full = append(allFull, node), full+1
			default:
				faulty = append(faulty, node)
			}
			return err
		})
		if len(failed) == 0 {
			return nil
		}
		f := failure{suspects: faulty, unwritten: !c.Committed}
		if full > 0 {
			m.release(ctx, c, added) // or the resync would ask the same of a full member
		}
		if full == len(failed) {
			f.suspects, f.full = append(f.suspects, allFull...), true
		}
		if c, err = m.recoverChain(ctx, c, f, false); err != nil {
			return err
		}
	}
	return unavailable("one chain after another has failed; try again")
}

// Release ends the reservation of those blocks within a range of a file that do not count in its
// block map: after a punch, a truncation or a failed fallocate. No data is lost if the map lacks a
// block, and a member that misses the command merely keeps the space.
func (m *Manager) Release(ctx context.Context, ino proto.InodeID, r blockset.Run) {
	type job struct {
		chunk  state.Chunk
		blocks blockset.Set
	}
	var jobs []job
	m.cfg.Store.Read(func(st *state.State) {
		if r.Start >= r.End || !st.Reserving(ino) {
			return
		}
		unused := blockset.Of(r).Minus(st.BlocksWithin(ino, r))
		st.FileChunks(ino, r.Start*proto.BlockSize/m.chunkSize, math.MaxInt, func(c state.Chunk) bool {
			in := st.Config().ChunkBlocks(c.Index)
			if blocks := unused.Moved(in, 0); len(blocks) > 0 && !c.Shared() {
				jobs = append(jobs, job{c, blocks})
			}
			return in.End < r.End
		})
	})
	syncx.Each(jobs, parallelReleases, func(_ int, j job) { m.release(ctx, j.chunk, j.blocks) })
}

func (m *Manager) release(ctx context.Context, c state.Chunk, blocks blockset.Set) {
	m.cfg.Commands.Each(c.Chain, "release", c, func(node proto.NodeID) error {
		_, err := m.cfg.Commands.Release(ctx, node, c.ID, blocks[:min(len(blocks), blockset.MaxRuns)])
		if proto.KindOf(err) == proto.NoReplica {
			return nil
		}
		return err
	})
}
