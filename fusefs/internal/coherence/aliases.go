package coherence

import (
	"math/bits"
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// An alias is a further node for a directory, with the same st_ino; moved.go says when one is given. The
// kernel takes it for another directory, and would not apply a change through one node to the others.
// So it caches neither attributes nor entries of a directory that has an alias.
//
// The number of an alias contains its inode, so that successors and file handles need no table. It has
// the top bit of both halves set, as an inode would only in snapshot 2^31. From the bottom, the other bits
// hold whether it is in a snapshot, the widths of its file number and generation, those two, and an index.

const (
	aliasMark            = 1<<63 | 1<<31
	aliasBits, widthBits = 62, 6
)

func isAlias(node uint64) bool { return node&aliasMark == aliasMark }

// aliasOf returns 0 if there is no room for the index.
func aliasOf(ino proto.InodeID, index uint64) (node uint64) {
	fileWidth, generationWidth := uint64(bits.Len32(ino.FileNumber())), uint64(bits.Len32(ino.Generation()))
	if 1+2*widthBits+fileWidth+generationWidth+uint64(bits.Len64(index)) > aliasBits {
		return 0
	}
	v := (index<<generationWidth|uint64(ino.Generation()))<<fileWidth | uint64(ino.FileNumber())
	v = ((v<<widthBits|generationWidth)<<widthBits|fileWidth)<<1 | uint64(ino.Slot()>>31)
	return aliasMark | v>>31<<32 | v&(1<<31-1)
}

func aliasedInode(node uint64) proto.InodeID {
	v := node&^aliasMark>>32<<31 | node&(1<<31-1)
	next := func(width uint32) (field uint32) {
		field, v = uint32(v&(1<<width-1)), v>>width
		return field
	}
	snapshot, fileWidth, generationWidth := next(1), next(widthBits), next(widthBits)
	return proto.InodeID(proto.MakeID(snapshot<<31|next(fileWidth), next(generationWidth)))
}

// unusedAlias returns 0 if there is none. t.mu is held.
func (t *nodeTable) unusedAlias(ino proto.InodeID) (node uint64) {
	for index := uint64(0); ; index++ {
		if node = aliasOf(ino, index); t.nodes[node] == nil {
			return node
		}
	}
}

// addAlias follows the creation of a node's record. t.mu is held.
func (t *nodeTable) addAlias(node uint64) {
	if isAlias(node) {
		ino := aliasedInode(node)
		t.aliases[ino] = append(t.aliases[ino], node)
	}
}

// dropAlias follows its removal. t.mu is held.
func (t *nodeTable) dropAlias(node uint64) {
	if isAlias(node) {
		ino := aliasedInode(node)
		if t.aliases[ino] = slices.DeleteFunc(t.aliases[ino], func(n uint64) bool { return n == node }); len(t.aliases[ino]) == 0 {
			delete(t.aliases, ino)
		}
	}
}

func (t *nodeTable) hasAlias(ino proto.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.aliases[ino]) > 0
}

// nodesOf returns the kernel's nodes for an inode: its own, and then the aliases by age. nodeTable.mu is
// held.
func (s *Tracker) nodesOf(ino proto.InodeID) (nodes []uint64) {
	if node := s.Node(ino); s.nodes.nodes[node] != nil {
		nodes = append(nodes, node)
	}
	return append(nodes, s.nodes.aliases[ino]...)
}

// NodeIn returns the node that stands for an inode in a request and its reply.
func (s *Tracker) NodeIn(ctx *Request, ino proto.InodeID) uint64 {
	for _, node := range [...]uint64{ctx.given, ctx.node} {
		if isAlias(node) && aliasedInode(node) == ino {
			return node
		}
	}
	return s.Node(ino)
}

// uncache precedes a reply with an alias, and ends what the kernel cached before there was one.
func (s dentries) uncache(ctx *Request, ino proto.InodeID) {
	s.kernel.WillBlock(ctx.Number)
	s.dropEntries(ino)
	s.invalidateAttrs(ctx, s.Node(ino))
}
