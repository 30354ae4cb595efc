package clienttest

import (
	"slices"

	"github.com/distrifs/distrifs/internal/erasure"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// coding is the state of an erasure-coded chunk.
type coding struct {
	layout  erasure.Layout
	content []byte
	shards  []uint64
	nodes   []*Node
}

// Seal makes the committed chunks of a file shared, and raises their version.
func (c *Cluster) Seal(ino proto.InodeID) {
	c.Bump(ino)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, ch := range c.inodes[uint64(ino)].chunks {
		ch.shared, ch.sealed = ch.committed, ch.committed
	}
}

// Encode seals a file and replaces its replicas by shards on the first k+m nodes, in order. It
// recalls no lease, so clients notice only when a chunkserver refuses them.
func (c *Cluster) Encode(ino proto.InodeID, k, m, cell int) error {
	c.Seal(ino)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, ch := range c.inodes[uint64(ino)].chunks {
		if !ch.committed || ch.coding != nil {
			continue
		}
		content, _, _ := ch.chain[0].Content(c.id.ChunkUUID(proto.ChunkID(ch.id)))
		l := erasure.Layout{Data: k, Parity: m, Cell: cell, Length: int64(len(content))}
		w := l.Window(0, l.ShardLength(0))
		for part := range l.Parts(0, l.Length) {
			copy(w.Part(part), content[part.Offset:])
		}
		if err := w.Encode(); err != nil {
			return err
		}
		ch.coding = &coding{layout: l, content: content, nodes: slices.Clone(c.Nodes[:k+m])}
		for range k + m {
			c.nextID++
			ch.coding.shards = append(ch.coding.shards, c.nextID)
		}
		for shard, n := range ch.coding.nodes {
			name := c.id.ChunkUUID(proto.ChunkID(ch.coding.shards[shard]))
			n.setVersion(name, 1)
			n.setContent(name, slices.Concat(w.Shard(shard), erasure.Trailer(c.codingOf(ch), shard)))
		}
		w.Release()
		for _, n := range ch.chain {
			n.remove(c.id.ChunkUUID(proto.ChunkID(ch.id)))
		}
		ch.chain = nil
	}
	return nil
}

// MoveShard moves one shard of each coded chunk of a file to another node.
func (c *Cluster) MoveShard(ino proto.InodeID, shard int, to *Node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, ch := range c.inodes[uint64(ino)].chunks {
		name, from := c.id.ChunkUUID(proto.ChunkID(ch.coding.shards[shard])), ch.coding.nodes[shard]
		content, _, _ := from.Content(name)
		from.remove(name)
		to.setVersion(name, 1)
		to.setContent(name, content)
		ch.coding.nodes[shard] = to
	}
}

// codingOf returns nil for a replicated chunk. Like the master, it hides corrupt shards.
func (c *Cluster) codingOf(ch *chunk) *pb.Coding {
	if ch.coding == nil {
		return nil
	}
	l := ch.coding.layout
	wire := &pb.Coding{Data: uint32(l.Data), Parity: uint32(l.Parity), Cell: uint32(l.Cell), Length: uint64(l.Length), Matrix: erasure.Matrix}
	for shard, n := range ch.coding.nodes {
		s := &pb.Shard{Chunk: ch.coding.shards[shard], Version: 1, Replica: c.replica(n)}
		if slices.ContainsFunc(c.corrupt, func(r *pb.ReportCorruptRequest) bool { return r.Chunk == s.Chunk && r.Node == s.Replica.Node }) {
			s.Replica.Address, s.Corrupt = "", true
		}
		wire.Shards = append(wire.Shards, s)
	}
	return wire
}

// decode gives the clone of a coded chunk a chain, and deletes the shards.
func (c *Cluster) decode(clone *chunk) {
	coding := clone.coding
	clone.coding, clone.chain = nil, slices.Clone(c.Nodes[:c.opts.Replicas])
	for _, n := range clone.chain {
		name := c.id.ChunkUUID(proto.ChunkID(clone.id))
		n.setVersion(name, clone.version)
		n.setContent(name, coding.content)
	}
	for shard, n := range coding.nodes {
		n.remove(c.id.ChunkUUID(proto.ChunkID(coding.shards[shard])))
	}
}
