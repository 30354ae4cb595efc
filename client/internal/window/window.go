package window

// Doubling describes a window that opens at Min and doubles up to Max. Max wins if it is smaller.
type Doubling[T ~int | ~int32 | ~int64 | ~uint8 | ~uint16 | ~uint32 | ~uint64] struct{ Min, Max T }

// Next returns the size that follows size. Zero is a closed window.
func (d Doubling[T]) Next(size T) T {
	if size > d.Max/2 {
		return d.Max
	}
	return min(max(2*size, d.Min), d.Max)
}
