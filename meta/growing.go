package meta

import (
	"context"
	"math"
	"slices"
	"sync"

	"github.com/distrifs/distrifs/meta/leases"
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

// ending is what a request has to do with files that grow.
type ending struct {
	growing   [maxNamed]bool  // of those that it names
	mustKnow  bool            // it is to write, and has to know where the file ends
	notToFind []proto.InodeID // of those that grow, whose end nobody can tell at present
}

// noteGrowing is called when a request has named what it is about, with the machine's lock held.
func (r *request) noteGrowing(st *state.State) {
	for k, ino := range r.named[:r.names] {
		_, r.growing[k] = st.Growing(ino)
	}
}

// openEnd gives a file that a request names and whose end only replicas know; 0: there is none.
func (m *Master) openEnd(r *request) proto.InodeID {
	for k, ino := range r.named[:r.names] {
		if r.growing[k] && !slices.Contains(r.notToFind, ino) && !m.leases.isExclusive(ino) {
			return ino
		}
	}
	return 0
}

// isExclusive tells whether some session has an inode exclusive.
func (k *leasing) isExclusive(ino proto.InodeID) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return !k.table.Free(0, ino, leases.Shared)
}

// closeEnd finds the end of a file for a request, if that can be done and has to.
func (m *Master) closeEnd(ctx context.Context, r *request, ino proto.InodeID) error {
	if r.frozen = m.leases.off() && m.leases.frozen(); r.frozen { // whoever had the file exclusive may still rely on it
		return m.wait(ctx, r)
	}
	found, err := m.findEnd(ctx, ino)
	switch {
	case err != nil:
		return r.wrap(err)
	case !found && r.mustKnow:
		return r.fail(proto.Unavailable, "no chunkserver that may know where the file ends is there")
	case !found:
		r.notToFind = append(r.notToFind, ino)
	}
	return nil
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
		return false, proto.E(proto.Unavailable, "find end of", inodeName(uint64(ino)), "no chunkserver with its last chunk answers")
	}
	attr := m.attr(ino)
	m.tombstones.noteLengthRecovery(ino, attr.Change+1)
	if end.Size > attr.Size {
		end.Mtime = end.Now
	} else {
		end.Mtime = attr.Mtime
	}
	_, err = m.propose(end)
	return err == nil, err
}

// endOf gives the chunk that a growing file ends in.
func (m *Master) endOf(ino proto.InodeID) (c state.Chunk, growing bool) {
	m.machine.read(func(st *state.State) { c, growing = st.Growing(ino) })
	return c, growing
}

func (m *Master) attr(ino proto.InodeID) (attr state.Attr) {
	m.machine.read(func(st *state.State) { attr, _ = st.Attr(ino) })
	return attr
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
