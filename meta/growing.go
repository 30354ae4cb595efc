package meta

import (
	"context"
	"math"
	"slices"
	"sync"

	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Growing files (state/growing.go). Who has a file exclusive may say that it goes on growing, and syncs what it
// appends without a word to the master. It says where the file ends before the lease goes. If it
// cannot, for it has died, the replicas are asked before anybody hears of the file.
//
// A client counts on this only as long as its lease is valid when the sync is done, and its session is not ended
// before that: so what it synced is on all replicas when they are asked.

// Chunkservers may all be away, and come back with what was synced. Until then the file is told to be as long as it is
// known to be, without a lease, to those who only want to look at it, or at its name; nobody may write to it.

// lengthRecoverer lets the lease table recover lengths.
type lengthRecoverer struct{ m *Master }

func (l lengthRecoverer) RecoverLength(ctx context.Context, ino proto.InodeID) (bool, error) {
	return l.m.findEnd(ctx, ino)
}

// findEnd puts into the log where a growing file ends. Its replicas are made equal first; where that cannot be done,
// what is common to those that are there is the file's. They are not waited for when they have been silent for long.
func (m *Master) findEnd(ctx context.Context, ino proto.InodeID) (found bool, err error) {
	c, growing := m.endOf(ino)
	if !growing {
		return true, nil
	}
	ctx, cancel := context.WithTimeout(ctx, chainWithin)
	defer cancel()
	done, err := m.work.wait(ctx, c.ID)
	if err != nil {
		return false, proto.Unavailable
	}
	defer done()
	if c, growing = m.endOf(ino); !growing { // somebody else has found it
		return true, nil
	}
	failed := m.renew(ctx, c)
	if c, growing = m.endOf(ino); !growing {
		return true, nil
	}
	end := &state.Commit{Header: state.Header{Now: m.now()}, Inode: ino}
	length, known := m.commonLength(ctx, c)
	switch {
	case known:
		end.Size = c.Index*m.cluster.ChunkSize + length
	case m.isLost(c, m.members(c)):
		if slices.ContainsFunc(m.members(c), func(member registry.Member) bool { return !member.Connected }) {
			return false, nil
		}
		m.log.Error("no replica of the last chunk of a file is left: it ends where it was known to", "inode", uint64(ino), "chunk", c.ID)
	case failed != nil:
		return false, failed
	default:
		return false, proto.E(proto.Unavailable, "find end of", wire.InodeName(uint64(ino)), "no chunkserver with its last chunk answers")
	}
	attr := m.store.Attr(ino)
	m.tombstones.NoteLengthRecovery(ino, attr.Change+1)
	if end.Size > attr.Size {
		end.Mtime = end.Now
	} else {
		end.Mtime = attr.Mtime
	}
	_, err = m.store.Propose(end)
	return err == nil, err
}

// endOf gives the chunk that a growing file ends in.
func (m *Master) endOf(ino proto.InodeID) (c state.Chunk, growing bool) {
	m.store.Read(func(st *state.State) { c, growing = st.Growing(ino) })
	return c, growing
}

// commonLength is how many bytes all good replicas of a chunk have, of those that are there; false: none is.
func (m *Master) commonLength(ctx context.Context, c state.Chunk) (length uint64, known bool) {
	var nodes []proto.NodeID
	for _, member := range m.members(c) {
		if member.Connected && member.Good(c.Version) {
			nodes = append(nodes, member.Node)
		}
	}
	var mu sync.Mutex
	length = math.MaxUint64
	m.onEach(nodes, "ask for the length", c, func(node proto.NodeID) error {
		replica, err := m.ask(ctx, m.cfg.OrderTimeout, node, c.ID, confirmVersion(c))
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		length, known = min(length, replica.GetLength()), true
		return nil
	})
	return length, known
}

// confirmVersion has a member whose replica has the chunk's version say so.
func confirmVersion(c state.Chunk) *pb.NodeCommand {
	return &pb.NodeCommand{Command: &pb.NodeCommand_SetVersion{SetVersion: &pb.SetVersion{Chunk: uint64(c.ID), Version: uint64(c.Version)}}}
}
