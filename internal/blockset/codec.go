package blockset

import "encoding/binary"

// A set is encoded as unsigned varints in their shortest form: the number of runs, at most MaxRuns,
// and for each run the blocks since the end of the previous one (since 0 for the first), then its
// length. The log, checkpoints and RPCs all use this encoding.

// Encode appends the encoding, which is never empty, to dst. The set must be bounded.
func (s Set) Encode(dst []byte) []byte {
	return s.appendRuns(binary.AppendUvarint(dst, uint64(len(s))), 0)
}

// appendRuns encodes the runs as the successors of one that ends at end.
func (s Set) appendRuns(dst []byte, end uint64) []byte {
	for _, r := range s {
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, r.Start-end), r.End-r.Start)
		end = r.End
	}
	return dst
}

// Decode is the inverse of Encode. It reports false for any bytes that Encode does not produce.
func Decode(b []byte) (s Set, ok bool) {
	ok = true
	next := func() uint64 {
		v, n := binary.Uvarint(b)
		if ok = ok && n > 0 && (n == 1 || b[n-1] != 0) && v <= Limit; !ok {
			return 0
		}
		b = b[n:]
		return v
	}
	count := next()
	if count > min(MaxRuns, uint64(len(b)/2)) {
		return nil, false
	}
	if count > 0 {
		s = make(Set, count)
	}
	end := uint64(0)
	for k := range s {
		gap, length := next(), next()
		s[k] = Run{end + gap, end + gap + length}
		if end = s[k].End; gap == 0 && k > 0 || length == 0 || end > Limit {
			return nil, false
		}
	}
	if !ok || len(b) > 0 {
		return nil, false
	}
	return s, true
}
