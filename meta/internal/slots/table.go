package slots

import "iter"

const perPage = 1 << 13

// Table maps slots to values, which are zero until they are set. The zero Table is empty.
type Table[T comparable] struct{ pages []*[perPage]T }

// Get returns the value of a slot.
func (t *Table[T]) Get(slot uint32) (value T) {
	if i := int(slot / perPage); i < len(t.pages) && t.pages[i] != nil {
		return t.pages[i][slot%perPage]
	}
	return value
}

// Set stores the value of a slot.
func (t *Table[T]) Set(slot uint32, value T) {
	i := int(slot / perPage)
	if i >= len(t.pages) {
		t.pages = append(t.pages, make([]*[perPage]T, i+1-len(t.pages))...)
	}
	if t.pages[i] == nil {
		t.pages[i] = new([perPage]T)
	}
	t.pages[i][slot%perPage] = value
}

// Every yields the values that are not zero among those of the slots first, first+step, and so on.
// The loop may set values.
func (t *Table[T]) Every(first, step uint32) iter.Seq2[uint32, T] {
	return func(yield func(uint32, T) bool) {
		var zero T
		for slot, step := uint64(first), uint64(step); slot/perPage < uint64(len(t.pages)); {
			i := slot / perPage
			if t.pages[i] == nil {
				for t.pages[i] == nil { // the last is not nil
					i++
				}
				slot += (i*perPage - slot + step - 1) / step * step
				continue
			}
			if value := t.pages[i][slot%perPage]; value != zero && !yield(uint32(slot), value) {
				return
			}
			slot += step
		}
	}
}
