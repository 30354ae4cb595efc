package blockset

import (
	"encoding/binary"
	"slices"
)

// All is every block that a file can have.
var All = Run{0, Limit}

// Hull returns the smallest run that covers the set.
func (s Set) Hull() Run {
	if len(s) == 0 {
		return Run{}
	}
	return Run{s[0].Start, s[len(s)-1].End}
}

// Inside returns the blocks within a run, in new memory.
func (s Set) Inside(r Run) Set { return s.Moved(r, r.Start) }

// Patched returns the set with its blocks within a run replaced by part, in new memory.
func (s Set) Patched(r Run, part Set) Set {
	rest := s.from(r.Start)
	head := s[:len(s)-len(rest)]
	tail := rest.from(r.End)
	if len(tail) > 0 { // it may begin within the run, or at its end
		tail = tail[1:]
	}
	middle := rest[:len(rest)-len(tail)].Without(r).Union(part.Inside(r))
	patched := append(make(Set, 0, len(head)+len(middle)+len(tail)), head...)
	for _, run := range middle {
		patched = patched.Add(run)
	}
	return append(patched, tail...)
}

// Excerpt is an encoded set of which only the runs near one range are decoded, so that a small
// change to a large set is cheap.
type Excerpt struct {
	// Runs are those that overlap or adjoin the range, and the next one.
	Runs Set
	// Others is the number of runs that are not decoded.
	Others int

	head, tail []byte
	headEnd    uint64 // of the last run in head
}

// Cut decodes the runs near a range. The encoding must be valid, and the excerpt refers to it.
func Cut(encoded []byte, r Run) (x Excerpt) {
	count, n := binary.Uvarint(encoded)
	runs := encoded[n:]
	at, end := 0, uint64(0)
	for at < len(runs) {
		gap, length, size := decodeRun(runs[at:])
		if end+gap+length >= r.Start {
			break
		}
		at, end = at+size, end+gap+length
	}
	x.head, x.headEnd = runs[:at], end
	for start := uint64(0); at < len(runs) && start <= r.End; {
		gap, length, size := decodeRun(runs[at:])
		at, start, end = at+size, end+gap, end+gap+length
		x.Runs = append(x.Runs, Run{start, end})
	}
	x.tail, x.Others = runs[at:], int(count)-len(x.Runs)
	return x
}

func decodeRun(b []byte) (gap, length uint64, size int) {
	gap, n := binary.Uvarint(b)
	length, m := binary.Uvarint(b[n:])
	return gap, length, n + m
}

// Paste appends the encoding of the whole set with runs in place of x.Runs. They may differ only
// within the range that was cut. The result must be bounded.
func (x Excerpt) Paste(dst []byte, runs Set) []byte {
	dst = append(binary.AppendUvarint(dst, uint64(x.Others+len(runs))), x.head...)
	return append(runs.appendRuns(dst, x.headEnd), x.tail...)
}

// Whole is Paste for a result of any size, which it decodes.
func (x Excerpt) Whole(runs Set) Set {
	if x.Others == 0 {
		return runs
	}
	var end uint64
	whole := make(Set, 0, x.Others+len(runs))
	for b := slices.Concat(x.head, runs.appendRuns(nil, x.headEnd), x.tail); len(b) > 0; {
		gap, length, size := decodeRun(b)
		whole = append(whole, Run{end + gap, end + gap + length})
		b, end = b[size:], end+gap+length
	}
	return whole
}
