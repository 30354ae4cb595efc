package mapped

import (
	"bytes"
	"testing"
)

func TestSuccessorMergesWithInheritedBases(t *testing.T) {
	const node = 7
	page := func(first, last byte) []byte {
		p := make([]byte, pageSize)
		p[0], p[pageSize-1] = first, last
		return p
	}
	var old Table
	old.Open(node)
	old.Fill(node, 0, bytes.Repeat(page(1, 1), 2), 1, false)
	old.BeginDrop(node)()
	old.Fill(node, 0, page(2, 2), 1, false)
	for _, c := range []struct {
		name         string
		index        uint64
		lost         bool
		theirs, want []byte // nil: a conflict
	}{
		{"cached, and changed elsewhere", 0, false, page(2, 8), page(9, 8)},
		{"dropped, and unchanged", 1, false, page(1, 1), page(9, 2)},
		{"dropped, and changed elsewhere", 1, false, page(1, 8), nil},
		{"from before a crash", 2, true, page(0, 0), nil},
	} {
		var next Table
		bases := old.Export(node)
		bases.Lost = c.lost
		next.Open(node)
		next.Import(node, bases)
		off, ours := c.index*pageSize, page(9, 2)
		if !next.NeedMerge(node, off, ours, 1) {
			t.Errorf("%s: no merge", c.name)
		}
		if conflict := next.Merge(node, off, ours, c.theirs, 1, nil); conflict != (c.want == nil) || !conflict && !bytes.Equal(c.theirs, c.want) {
			t.Errorf("%s: conflict %v, bytes %d and %d", c.name, conflict, c.theirs[0], c.theirs[pageSize-1])
		}
	}
}
