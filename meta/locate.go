package meta

import (
	"encoding/binary"
	"slices"

	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/listing"
	"github.com/distrifs/distrifs/proto/pb"
)

// locator places new chunks and describes existing ones to clients. A location always names the
// whole logged chain in write order. A member without a good replica has no address: readers skip
// it, and a writer, who needs every member, reports the chain as failed and gets a working one.
type locator struct {
	cluster state.Config
	nodes   *registry.Registry
	chains  *chain.Manager
}

// place chooses the chain of a new chunk.
func (l *locator) place(p proto.Policy) ([]proto.NodeID, error) {
	return l.nodes.Extend(registry.ReplicaRule(p), nil, int(p.Replicas), int(p.MinReplicas))
}

// tryPlace is place for chunk 0 of a file that is being created. It returns nil on failure: the
// file is created anyway, and its first write reports the error.
func (l *locator) tryPlace(p proto.Policy) []proto.NodeID {
	members, err := l.place(p)
	if err != nil {
		return nil
	}
	return members
}

// locateNew locates a chunk that was just assigned to the caller.
func (l *locator) locateNew(c state.Chunk) *pb.ChunkLocation {
	location := l.chains.Locate(c)
	location.Fresh = true
	return location
}

// locateRange locates up to limit chunks of a file among the span indexes from first on.
func (l *locator) locateRange(st *state.State, ino proto.InodeID, first uint64, span, limit int) (list []*pb.ChunkLocation, kind proto.Kind) {
	kind = st.FileChunks(ino, first, span, func(c state.Chunk) bool {
		list = append(list, l.chains.Locate(c))
		return len(list) < limit
	})
	return list, kind
}

// locateFirst locates the first chunk of a file for a lookup reply, to save a reader one round
// trip. It returns nil unless every replica is readable.
func (l *locator) locateFirst(st *state.State, attr *state.Attr) *pb.ChunkLocation {
	var c state.Chunk
	if !firstChunk(st, attr, &c) {
		return nil
	}
	return l.locateIntact(c)
}

// locateIntact locates a committed chunk of replicas, or returns nil unless every one is readable.
func (l *locator) locateIntact(c state.Chunk) *pb.ChunkLocation {
	if readers := l.chains.Readers(c); allReadable(readers) {
		return chain.Location(c, readers)
	}
	return nil
}

// firstChunk stores the first chunk of a file in c, if that holds committed data in replicas.
func firstChunk(st *state.State, attr *state.Attr, c *state.Chunk) bool {
	return isRegular(attr) && attr.Size > 0 && st.FirstChunk(attr.Inode, c) && c.Committed && !c.Coded()
}

func allReadable(readers []registry.Member) bool {
	return !slices.ContainsFunc(readers, func(m registry.Member) bool { return m.Address == "" })
}

// firstChunks is locateFirst for a directory listing, whose entries share one table of chains.
type firstChunks struct {
	chains *chain.Manager
	table  []*pb.Chain
	index  map[string]uint32 // into table, by member ids

	key   []byte // scratch space, as is chunk
	chunk state.Chunk
}

// locate returns the zero First if there is no location. An intact chunk on a chain that is in the
// table already, which is the usual case, costs no allocation.
func (f *firstChunks) locate(st *state.State, attr *state.Attr) listing.First {
	c := &f.chunk
	if !firstChunk(st, attr, c) {
		return listing.First{}
	}
	f.key = f.key[:0]
	for _, node := range c.Chain {
		f.key = binary.LittleEndian.AppendUint32(f.key, uint32(node))
	}
	at, known := f.index[string(f.key)]
	if !known || !f.chains.Intact(c) {
		readers := f.chains.Readers(*c)
		if !allReadable(readers) {
			return listing.First{}
		}
		if !known {
			if f.index == nil {
				f.index = map[string]uint32{}
			}
			at = uint32(len(f.table))
			f.index[string(f.key)] = at
			f.table = append(f.table, &pb.Chain{Replicas: chain.Location(*c, readers).Chain})
		}
	}
	return listing.First{Chunk: uint64(c.ID), Version: uint64(c.Version), Shared: c.Shared() || c.Immutable, Chain: at}
}
