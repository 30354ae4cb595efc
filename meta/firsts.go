package meta

import (
	"encoding/binary"
	"slices"

	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/listing"
	"github.com/distrifs/distrifs/proto/pb"
)

// Answers that name a file say where its first chunk is, for who is about to read it.

// firstChunk describes the first chunk of a file, if it has bytes.
func firstChunk(st *state.State, attr *state.Attr, c *state.Chunk) bool {
	return attr.Mode&typeMask == regular && attr.Size > 0 && st.FirstChunk(attr.Inode, c) && c.Committed
}

// first gives its location, if all of its replicas can be read.
func (m *Master) first(st *state.State, attr *state.Attr) *pb.ChunkLocation {
	var chunk state.Chunk
	if !firstChunk(st, attr, &chunk) {
		return nil
	}
	readers := m.chains.Readers(chunk)
	if !allReadable(readers) {
		return nil
	}
	return chain.Location(chunk, readers)
}

func allReadable(readers []registry.Member) bool {
	return !slices.ContainsFunc(readers, func(m registry.Member) bool { return m.Address == "" })
}

// chainList collects the chains that a page of a directory refers to.
type chainList struct {
	list  []*pb.Chain
	place map[string]uint32 // by the ids of its replicas
	key   []byte
}

// find gives the place of a chain that is there.
func (l *chainList) find(chain []proto.NodeID) (place uint32, known bool) {
	l.key = l.key[:0]
	for _, node := range chain {
		l.key = binary.LittleEndian.AppendUint32(l.key, uint32(node))
	}
	place, known = l.place[string(l.key)]
	return place, known
}

// add takes a chain in, and gives its place.
func (l *chainList) add(ids []proto.NodeID, members []registry.Member) uint32 {
	place, known := l.find(ids)
	if !known {
		if l.place == nil {
			l.place = map[string]uint32{}
		}
		place = uint32(len(l.list))
		l.place[string(l.key)] = place
		chain := &pb.Chain{}
		for _, m := range members {
			chain.Replicas = append(chain.Replicas, &pb.Replica{Node: uint32(m.Node), Address: m.Address})
		}
		l.list = append(l.list, chain)
	}
	return place
}

// firstOf gives the place of a file's first chunk in a page. Most chunks are in order, and on a chain that others of the
// page are on: of those no more is looked at.
func (p *pager) firstOf(st *state.State, attr *state.Attr) listing.First {
	c := &p.chunk
	if !firstChunk(st, attr, c) {
		return listing.First{}
	}
	place, known := p.chains.find(c.Chain)
	if !known || !p.m.chains.Intact(c) {
		members := p.m.chains.Readers(*c)
		if !allReadable(members) {
			return listing.First{}
		}
		place = p.chains.add(c.Chain, members)
	}
	return listing.First{Chunk: uint64(c.ID), Version: uint64(c.Version), Shared: c.Shared(), Chain: place}
}
