package chain

import (
	"context"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// maxTailChunks bounds the chunks that TailIsZero examines. Only fallocate makes more than one.
const maxTailChunks = 64

// tailTimeout bounds the wait for the replicas' lengths.
const tailTimeout = 500 * time.Millisecond

// TailIsZero reports whether no committed chunk stores anything beyond the end of a file, as a
// truncation or a dead writer can leave it. It is false in any doubt. Nobody may be writing to the file.
func (m *Manager) TailIsZero(ctx context.Context, ino proto.InodeID) bool {
	var size uint64
	var tail []state.Chunk
	m.cfg.Store.Read(func(st *state.State) {
		attr, _ := st.Attr(ino)
		size = attr.Size
		st.FileChunks(ino, size/m.chunkSize, math.MaxInt, func(c state.Chunk) bool {
			if c.Committed {
				tail = append(tail, c)
			}
			return len(tail) <= maxTailChunks
		})
	})
	ctx, cancel := context.WithTimeout(ctx, tailTimeout)
	defer cancel()
	return len(tail) <= maxTailChunks && !slices.ContainsFunc(tail, func(c state.Chunk) bool {
		return c.Shared() || !m.endsBy(ctx, c, size-min(size, c.Index*m.chunkSize))
	})
}

// endsBy reports whether all replicas of a chunk have at most this length, and no dead writer can add
// to them.
func (m *Manager) endsBy(ctx context.Context, c state.Chunk, length uint64) bool {
	hidden, unfenced := m.fencing.restrictions(c.ID)
	silent := func(x registry.Member) bool { return !x.Connected }
	if hidden || unfenced || slices.ContainsFunc(m.cfg.Nodes.Members(c), silent) {
		return false
	}
	var short atomic.Int32
	m.cfg.Commands.Each(c.Chain, "length query", c, func(node proto.NodeID) error {
		replica, err := m.cfg.Commands.Describe(ctx, node, c.ID)
		if err == nil && proto.Version(replica.GetVersion()) == c.Version && !replica.GetUnclean() && replica.GetLength() <= length {
			short.Add(1)
		}
		return err
	})
	return int(short.Load()) == len(c.Chain)
}
