package byterange

import "github.com/distrifs/distrifs/internal/blockset"

// Limit is the end of the last chunk that a file can have.
const Limit = 1 << 63

// The set operations of block maps do not depend on the unit.
type (
	// Range is the bytes at Start <= offset < End.
	Range = blockset.Run
	// Set is sorted ranges that are neither empty nor adjacent.
	Set = blockset.Set
)

// Chunks returns the bytes of the chunks at first <= index < end.
func Chunks(first, end, chunkSize uint64) Range {
	last := Limit / chunkSize
	return Range{Start: min(first, last) * chunkSize, End: min(end, last) * chunkSize}
}

// Widen returns the whole chunks that a range touches.
func Widen(r Range, chunkSize uint64) Range {
	return Chunks(r.Start/chunkSize, (r.End+chunkSize-1)/chunkSize, chunkSize)
}

// Hull returns the smallest range that covers two.
func Hull(a, b Range) Range { return Range{Start: min(a.Start, b.Start), End: max(a.End, b.End)} }

// MaxStripes is the most stripes that one request gets.
const MaxStripes = 512

// Stripes is Count ranges of one length, whose starts are Stride apart.
type Stripes struct{ Start, Length, Stride, Count uint64 }

// Within returns the bytes of the first MaxStripes that lie in a range. The fields may have any value.
func (s Stripes) Within(r Range) (set Set) {
	start, length, stride := s.Start, min(s.Length, Limit), min(s.Stride, Limit)
	for n := min(s.Count, MaxStripes); n > 0 && start < r.End; n, start = n-1, start+stride {
		set = set.Add(Range{Start: max(start, r.Start), End: min(start+length, r.End)})
	}
	return set
}

// Encode returns two numbers for each range: its distance from the previous one, and its length.
func Encode(s Set) []uint64 {
	numbers, end := make([]uint64, 0, 2*len(s)), uint64(0)
	for _, r := range s {
		numbers, end = append(numbers, r.Start-end, r.End-r.Start), r.End
	}
	return numbers
}

// Decode is the inverse of Encode. It returns nil for numbers that Encode does not produce.
func Decode(numbers []uint64) (s Set) {
	if len(numbers)%2 != 0 {
		return nil
	}
	for end := uint64(0); len(numbers) > 0; numbers = numbers[2:] {
		gap, length := numbers[0], numbers[1]
		if gap == 0 && s != nil || length == 0 || gap > Limit-end || length > Limit-end-gap {
			return nil
		}
		s = append(s, Range{Start: end + gap, End: end + gap + length})
		end += gap + length
	}
	return s
}
