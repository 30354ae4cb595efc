package mapped

import (
	"bytes"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/succession"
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
		if conflict := next.Merge(node, off, ours, c.theirs, 1, nil) != nil; conflict != (c.want == nil) || !conflict && !bytes.Equal(c.theirs, c.want) {
			t.Errorf("%s: conflict %v, bytes %d and %d", c.name, conflict, c.theirs[0], c.theirs[pageSize-1])
		}
	}
}

// crash returns a successor of the table that has used the memory.
func crash(memory []byte) *Table {
	b := &Table{Limit: int(pageSize), MayOverflow: func(int64) bool { return true }}
	b.Keep(succession.Open(memory, 1))
	b.Open(1)
	b.Recover()
	b.Import(1, succession.Bases{Lost: true})
	return b
}

func TestTheNewestBaseOfEachPageSurvivesCrashes(t *testing.T) { // G3
	const far = 1 << 40
	for name, change := range map[string]func(*Table){
		"a checksum":      func(b *Table) { b.Fill(1, far, page("new."), 5, true) },
		"a later lease":   func(b *Table) { b.Fill(1, far, page("new."), 6, true) },
		"overflow memory": func(b *Table) { b.FillShared(1, far, page("new."), 6) },
		"a write-back":    func(b *Table) { b.WroteBack(1, far, page("new."), page("new."), nil) },
		"a partial write": func(b *Table) { b.Renew(1, far, []byte("new"), page("old."), 6) },
		"a write to overflow memory": func(b *Table) {
			b.FillShared(1, far, page("old."), 6)
			b.Wrote(1, Write{Off: far, Data: []byte("new"), Lease: 6})
		},
		"a retired one": func(b *Table) {
			b.Fill(1, far, page("new."), 6, true)
			for lease := range client.LeaseGeneration(2 * maxGenerations) {
				b.Fill(1, 0, zeroPage, 7+lease, true)
				b.BeginDrop(1)()
			}
		},
	} {
		memory, err := unix.Mmap(-1, 0, succession.Size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON|unix.MAP_NORESERVE)
		if err != nil {
			t.Fatal(err)
		}
		defer unix.Munmap(memory)
		b := crash(memory)
		b.Fill(1, 0, zeroPage, 5, true) // takes the only copy
		b.Fill(1, far, page("old."), 5, true)
		change(crash(memory))
		crash(memory)
		b = crash(memory)
		for file, want := range map[string]string{"new.": "new!", "new!": "new!", "old.": "old."} {
			current := page(file)
			if conflict := b.Merge(1, far, page("new!"), current, 1, nil) != nil; string(current[:4]) != want || conflict != (want == "old.") {
				t.Errorf("%s: %q becomes %q, conflict %v", name, file, current[:4], conflict)
			}
		}
		if b.Close(1); crash(memory).blocks != 0 {
			t.Errorf("%s: checksums outlast their file", name)
		}
	}
}
