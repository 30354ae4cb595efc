package ranges

// Mode is a type of lock modes, in which 1 is shared and 2 is exclusive.
type Mode interface{ ~uint8 }

const shared, exclusive = 1, 2

// Index finds conflicts among the Maps of a file's owners. Each owner has a number of its own, below
// 2^64 - 1, and a value of type O. The zero Index is empty.
type Index[M Mode, O any] struct{ byMode [2]*node[O] }

// Update follows a change of an owner's Map within a range.
func (x *Index[M, O]) Update(number uint64, owner O, before, after Map[M], changed Range) {
	for e := range before.Except(after, changed) {
		tree, k := &x.byMode[e.Value-shared], key{e.Start, number}
		*tree = (*tree).cut(k, k)
	}
	for e := range after.Except(before, changed) {
		tree := &x.byMode[e.Value-shared]
		*tree = (*tree).insert(e.Range, number, owner)
	}
}

// Conflict returns the first range of another owner that conflicts with a lock.
func (x *Index[M, O]) Conflict(number uint64, r Range, mode M) (first Entry[M], owner O, ok bool) {
	for held := M(shared); held <= exclusive; held++ {
		if held == shared && mode == shared {
			continue
		}
		x.byMode[held-shared].search(r, number, func(n *node[O]) bool {
			if !ok || n.Start < first.Start {
				first, owner, ok = Entry[M]{n.Range, held}, n.value, true
			}
			return false
		})
	}
	return first, owner, ok
}
