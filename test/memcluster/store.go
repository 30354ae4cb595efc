package memcluster

import (
	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

// NodeHook runs before a chunkserver serves a request of the data plane, from a client or from a
// peer. op is "write", "zero", "read", "extent" or "sync". It may block, and an error becomes the reply.
type NodeHook func(op string, chunk uuid.UUID, off uint64, n int) error

// Hook sets the hook of the chunkserver; nil removes it.
func (n *Node) Hook(hook NodeHook) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hook = hook
}

// Count returns how many requests of one kind have arrived, failed ones included.
func (n *Node) Count(op string) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.counts[op]
}

// Bytes returns the total size of the requests of one kind.
func (n *Node) Bytes(op string) int64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.bytes[op]
}

// ResetCounts makes Count and Bytes start from zero.
func (n *Node) ResetCounts() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.counts)
	clear(n.bytes)
}

// admit counts a request, and returns the error that is to be injected, if any.
func (n *Node) admit(op string, chunk uuid.UUID, v proto.Version, off uint64, size int) error {
	n.mu.Lock()
	hook := n.hook
	n.counts[op]++
	n.bytes[op] += int64(size)
	n.mu.Unlock()
	if hook != nil {
		if err := hook(op, chunk, off, size); err != nil {
			return err
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if at, lost := n.lost[chunk]; lost && (at == 0 || at == v) {
		n.lost[chunk] = v
		return proto.E(proto.NoReplica, op, chunk.String(), "")
	}
	return nil
}

// noteDirty records the effect of a request, if that has succeeded.
func (n *Node) noteDirty(chunk uuid.UUID, dirty bool, err error) error {
	if err == nil {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.dirty[chunk] = dirty
	}
	return err
}

// hookedStore passes a chunkserver's requests through its Node.
type hookedStore struct {
	pipeline.Store
	node *Node
}

func (s hookedStore) Write(chunk uuid.UUID, v proto.Version, at changes.Stamp, off uint64, data []byte, sums []uint32, create bool) error {
	if err := s.node.admit("write", chunk, v, off, len(data)); err != nil {
		return err
	}
	return s.node.noteDirty(chunk, true, s.Store.Write(chunk, v, at, off, data, sums, create))
}

func (s hookedStore) Zero(chunk uuid.UUID, v proto.Version, at changes.Stamp, off, n uint64, create bool) error {
	if err := s.node.admit("zero", chunk, v, off, int(n)); err != nil {
		return err
	}
	return s.node.noteDirty(chunk, true, s.Store.Zero(chunk, v, at, off, n, create))
}

func (s hookedStore) Read(chunk uuid.UUID, v proto.Version, off uint64, dst []byte, sums []uint32) (int, error) {
	if err := s.node.admit("read", chunk, v, off, len(dst)); err != nil {
		return 0, err
	}
	return s.Store.Read(chunk, v, off, dst, sums)
}

func (s hookedStore) Extent(chunk uuid.UUID, v proto.Version, off, n uint64) (start, end uint64, err error) {
	if err := s.node.admit("extent", chunk, v, off, 0); err != nil {
		return 0, 0, err
	}
	return s.Store.Extent(chunk, v, off, n)
}

func (s hookedStore) Sync(chunk uuid.UUID, v proto.Version) error {
	if err := s.node.admit("sync", chunk, v, 0, 0); err != nil {
		return err
	}
	return s.node.noteDirty(chunk, false, s.Store.Sync(chunk, v))
}
