package ranges

import (
	"cmp"
	"hash/maphash"
)

// node is an immutable treap in the order of key, augmented for interval searches. nil is empty.
type node[V any] struct {
	Range
	owner       uint64
	left, right *node[V]
	maxEnd      uint64 // in the subtree
	size        int32  // of the subtree
	mixed       bool   // the subtree has several owners
	value       V
}

type key struct{ start, owner uint64 }

var seed = maphash.MakeSeed() // so that no choice of ranges unbalances a tree

func (n *node[V]) key() key         { return key{n.Start, n.owner} }
func (n *node[V]) priority() uint64 { return maphash.Comparable(seed, n.key()) }

func (k key) compare(other key) int {
	return cmp.Or(cmp.Compare(k.start, other.start), cmp.Compare(k.owner, other.owner))
}

// with returns a copy of n that has other children.
func (n node[V]) with(left, right *node[V]) *node[V] {
	n.left, n.right, n.maxEnd, n.size, n.mixed = left, right, n.End, 1, false
	for _, child := range [2]*node[V]{left, right} {
		if child != nil {
			n.maxEnd, n.size = max(n.maxEnd, child.maxEnd), n.size+child.size
			n.mixed = n.mixed || child.mixed || child.owner != n.owner
		}
	}
	return &n
}

// split returns the nodes before k, and the others.
func (n *node[V]) split(k key) (before, rest *node[V]) {
	switch {
	case n == nil:
		return nil, nil
	case n.key().compare(k) < 0:
		if before, rest = n.right.split(k); rest == nil {
			return n, nil
		}
		return n.with(n.left, before), rest
	}
	if before, rest = n.left.split(k); before == nil {
		return nil, n
	}
	return before, n.with(rest, n.right)
}

// join appends a tree whose keys all follow those of n.
func (n *node[V]) join(after *node[V]) *node[V] {
	switch {
	case n == nil || after == nil:
		return cmp.Or(n, after)
	case n.priority() > after.priority():
		return n.with(n.left, n.right.join(after))
	}
	return after.with(n.join(after.left), after.right)
}

func (n *node[V]) insert(r Range, owner uint64, value V) *node[V] {
	before, rest := n.split(key{r.Start, owner})
	return before.join(node[V]{Range: r, owner: owner, value: value}.with(nil, nil)).join(rest)
}

// cut removes the keys from first to last.
func (n *node[V]) cut(first, last key) *node[V] {
	before, rest := n.split(first)
	_, after := rest.split(key{last.start, last.owner + 1})
	return before.join(after)
}

// search yields the nodes that overlap r in order, except those of an owner, which may be noOwner.
// It returns false if yield has.
func (n *node[V]) search(r Range, except uint64, yield func(*node[V]) bool) bool {
	if n == nil || n.maxEnd < r.Start || n.owner == except && !n.mixed {
		return true
	}
	if !n.left.search(r, except, yield) {
		return false
	}
	if n.Start > r.End {
		return true
	}
	return (n.End < r.Start || n.owner == except || yield(n)) && n.right.search(r, except, yield)
}

const noOwner = ^uint64(0)
