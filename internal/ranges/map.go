package ranges

import (
	"iter"
	"math"
)

// Range is the bytes Start to End, both included; Start <= End < 2^63.
type Range struct{ Start, End uint64 }

// All is every byte a file may have: offsets up to 2^63 - 1.
var All = Range{0, math.MaxInt64}

// Overlaps tells whether two ranges share a byte.
func (r Range) Overlaps(other Range) bool { return r.Start <= other.End && other.Start <= r.End }

// widened adds the bytes that touch r.
func (r Range) widened() Range { return Range{max(r.Start, 1) - 1, r.End + 1} }

// Entry is a range and its value.
type Entry[V comparable] struct {
	Range
	Value V
}

// Map holds values of ranges; the zero value is empty.
type Map[V comparable] struct{ root *node[V] }

// Len is the number of entries.
func (m Map[V]) Len() int {
	if m.root == nil {
		return 0
	}
	return int(m.root.size)
}

// Over yields the entries that share a byte with r, in order.
func (m Map[V]) Over(r Range) iter.Seq[Entry[V]] {
	return func(yield func(Entry[V]) bool) {
		m.root.search(r, noOwner, func(n *node[V]) bool { return yield(Entry[V]{n.Range, n.value}) })
	}
}

// First returns the first entry that shares a byte with r.
func (m Map[V]) First(r Range) (first Entry[V], ok bool) {
	for e := range m.Over(r) {
		return e, true
	}
	return first, false
}

func (m Map[V]) at(offset uint64) (Entry[V], bool) { return m.First(Range{offset, offset}) }

// Covers tells whether every byte of r has a value that ok accepts.
func (m Map[V]) Covers(r Range, ok func(V) bool) bool {
	next := r.Start
	for e := range m.Over(r) {
		if e.Start > next || !ok(e.Value) {
			return false
		}
		next = e.End + 1
	}
	return next > r.End
}

// Except yields the entries that another map lacks. The values of the two differ only within changed.
func (m Map[V]) Except(other Map[V], changed Range) iter.Seq[Entry[V]] {
	return func(yield func(Entry[V]) bool) {
		if m == other {
			return
		}
		for e := range m.Over(changed.widened()) {
			if same, ok := other.at(e.Start); (!ok || same != e) && !yield(e) {
				return
			}
		}
	}
}

// With gives the map in which the bytes of r have the value v.
func (m Map[V]) With(r Range, v V) Map[V] {
	if e, ok := m.at(r.widened().Start); ok && e.Value == v {
		r.Start = e.Start
	}
	if e, ok := m.at(r.widened().End); ok && e.Value == v {
		r.End = e.End
	}
	return Map[V]{m.Without(r).root.insert(r, 0, v)}
}

// Without gives the map in which the bytes of r have no value.
func (m Map[V]) Without(r Range) Map[V] {
	first, ok := m.First(r)
	if !ok {
		return m
	}
	root := m.root.cut(key{first.Start, 0}, key{r.End, 0})
	if first.Start < r.Start {
		root = root.insert(Range{first.Start, r.Start - 1}, 0, first.Value)
	}
	if last, ok := m.at(r.End); ok && last.End > r.End {
		root = root.insert(Range{r.End + 1, last.End}, 0, last.Value)
	}
	return Map[V]{root}
}
