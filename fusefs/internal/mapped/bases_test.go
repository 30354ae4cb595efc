package mapped

import (
	"bytes"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/blockhash/crctest"
	"github.com/distrifs/distrifs/proto"
)

func page(text string) []byte { return append([]byte(text), zeroPage[len(text):]...) }

func TestMergeOfPagesThatOutlivedTheirLease(t *testing.T) { // G3
	for _, c := range []struct {
		name          string
		copies        int // in use
		current, want string
		conflict      bool
	}{
		{name: "changed", current: "NEW.", want: "NEW!"},
		{name: "truncated", current: "N", want: "N"},
		{name: "checksum, unchanged", copies: maxCopies, current: "old.", want: "old!"},
		{name: "checksum, changed", copies: maxCopies, current: "NEW.", want: "NEW.", conflict: true},
	} {
		b := &Table{copies: c.copies}
		b.Open(1)
		b.Fill(1, 0, page("old."), 5, true)
		ours, current := []byte("old!"), []byte(c.current)
		if b.NeedMerge(1, 0, ours, 5) || !b.NeedMerge(1, 0, ours, 6) {
			t.Errorf("%s: a merge is due exactly under another lease", c.name)
		}
		if conflict := b.Merge(1, 0, ours, current, 6, nil) != nil; string(current) != c.want || conflict != c.conflict {
			t.Errorf("%s: %q, conflict %v", c.name, current, conflict)
		}
		if b.Close(1); b.copies != c.copies || b.blocks != 0 {
			t.Errorf("%s: %d copies and %d blocks are counted after close", c.name, b.copies, b.blocks)
		}
	}
}

func TestMergeKeepsAWriteThatThePageLacks(t *testing.T) { // G3
	for _, copies := range []int{0, maxCopies} {
		b := &Table{copies: copies}
		b.Open(1)
		b.Fill(1, 0, page("old."), 5, true)
		current := []byte("NEW.")
		if conflict := b.Merge(1, 0, []byte("old!"), current, 5, []Range{{0, 3}}) != nil; conflict || string(current) != "NEW!" {
			t.Errorf("with %d copies in use: %q, conflict %v", copies, current, conflict)
		}
	}
}

// A buffered write has taken effect, and another client has overwritten it. The page may or may not
// have that write.
func TestMergeDoesNotRepeatABufferedWrite(t *testing.T) { // G3
	for _, c := range []struct {
		name       string
		then       func(*Table)
		ours, want string
	}{
		{"the page has it", func(*Table) {}, "owN!", "XYZ!"},
		{"the page lacks it", func(*Table) {}, "old!", "XYZ!"},
		{"a store over it", func(*Table) {}, "oSN.", "XSZ."},
		{"a second one", func(b *Table) { b.Wrote(1, Write{Data: []byte("2"), Lease: 5, Reread: true}) }, "2wN!", "XYZ!"},
		{"stored after another write", func(b *Table) { b.Wrote(1, Write{Off: 1, Data: []byte("22"), Lease: 5}) }, "owN.", "XwN."},
		{"stored after zeroing", func(b *Table) { b.Zeroed(1, 1, 3) }, "owN.", "XwN."},
		{"stored after a write-back", func(b *Table) { b.WroteBack(1, 0, []byte("oSS."), nil, nil) }, "owN.", "XwN."},
		{"stored after a read", func(b *Table) { b.Fill(1, 0, page("oRR."), 0, false) }, "owN.", "XwN."},
	} {
		var b Table
		b.Open(1)
		b.Fill(1, 0, page("old."), 5, false)
		b.Wrote(1, Write{Off: 1, Data: []byte("wN"), Lease: 5, Reread: true})
		c.then(&b)
		current := []byte("XYZ.")
		if conflict := b.Merge(1, 0, []byte(c.ours), current, 6, nil) != nil; conflict || string(current) != c.want {
			t.Errorf("%s: %q, conflict %v; want %q", c.name, current, conflict, c.want)
		}
	}
}

func TestPagesBeyondTheLimitNeedTheExclusiveLease(t *testing.T) {
	var b Table
	b.Open(1)
	b.Open(2)
	filled := uint64(0)
	for ; b.Fill(1, filled*pageSize, zeroPage, 5, false); filled++ {
	}
	if filled*pageSize != 32<<20 || !b.Fill(1, filled*pageSize, zeroPage, 5, true) {
		t.Errorf("%d pages fit under a shared lease, want %d and any number under an exclusive one", filled, maxCopies/2)
	}
	if b.Wrote(1, Write{Off: (filled + 1) * pageSize, Data: zeroPage, Lease: 5}) {
		t.Error("a written page beyond the limit is said to have a copy")
	}
	if !b.Fill(2, 0, zeroPage, 5, false) {
		t.Error("a large file leaves no room for a small one")
	}
}

// Before Linux 6.16, a write-back can arrive, or wait for its lease, after any number of drops.
func TestWriteBackOutlastsItsPage(t *testing.T) { // G3
	for _, c := range []struct {
		name     string
		copies   int // in use
		held     bool
		want     string
		conflict bool
	}{
		{name: "with room", want: "NEW!"},
		{name: "in progress", copies: maxCopies / 2, held: true, want: "NEW!"},
		{name: "retired", copies: maxCopies / 2, want: "NEW.", conflict: true},
	} {
		b := &Table{copies: c.copies}
		b.Open(1)
		b.Fill(1, 0, page("old."), 5, false)
		ours, current := []byte("old!"), []byte("NEW.")
		if c.held {
			defer b.Hold(1, 0, ours)()
		}
		for range 3 {
			b.BeginDrop(1)()
		}
		if conflict := b.Merge(1, 0, ours, current, 6, nil) != nil; string(current) != c.want || conflict != c.conflict {
			t.Errorf("%s: %q, conflict %v", c.name, current, conflict)
		}
	}
}

func TestDropsMakeRoom(t *testing.T) {
	b := &Table{copies: maxCopies / 2}
	b.Open(1)
	b.Fill(1, 0, page("old."), 5, false)
	b.BeginDrop(1) // abandoned
	first, overlapping := b.BeginDrop(1), b.BeginDrop(1)
	b.Fill(1, pageSize, page("late"), 5, false)
	first()
	if overlapping(); b.files[1].copies != 2 {
		t.Error("overlapping drops count as two")
	}
	if b.BeginDrop(1)(); b.files[1].copies != 1 {
		t.Errorf("%d copies are left after two drops, want that of the page read during the first", b.files[1].copies)
	}
	if b.Close(1); b.copies != maxCopies/2 || b.blocks != 0 {
		t.Errorf("%d copies and %d blocks are counted after close", b.copies, b.blocks)
	}
}

func TestGenerationsAreBounded(t *testing.T) {
	var b Table
	b.Open(1)
	for range 3 * maxGenerations {
		b.Fill(1, 0, zeroPage, 5, false)
		b.BeginDrop(1)()
	}
	if n := len(b.files[1].generations); n > maxGenerations {
		t.Errorf("%d generations", n)
	}
}

func TestMergeSeesAChangeThatKeepsTheCRC(t *testing.T) { // G3
	blocks := int(pageSize) / proto.BlockSize
	first, successor := &Table{copies: maxCopies}, new(Table)
	first.Open(1)
	first.Fill(1, 0, crctest.Blocks('O', blocks), 5, true)
	successor.Open(1)
	successor.Import(1, first.Export(1))
	for _, b := range []*Table{first, successor} {
		ours, current := crctest.Blocks('S', blocks), crctest.Blocks('N', blocks)
		if b.Merge(1, 0, ours, current, 6, nil) == nil || !bytes.Equal(current, crctest.Blocks('N', blocks)) {
			t.Error("the page replaced another client's write")
		}
		if current = crctest.Blocks('O', blocks); b.Merge(1, 0, ours, current, 6, nil) != nil || !bytes.Equal(current, ours) {
			t.Error("the stores to an unchanged page were left out")
		}
	}
}

// withoutCopies returns a table whose first page has only a checksum.
func withoutCopies() *Table {
	b := &Table{Limit: 1}
	b.Open(1)
	b.Fill(1, 0, page("old."), 5, true)
	return b
}

func TestADoubtedPageLeavesTheOthersAlone(t *testing.T) { // G3
	b := &Table{Limit: int(pageSize)}
	b.Open(1)
	b.Fill(1, 0, append(page("copy"), page("sum")...), 5, true)
	b.Wrote(1, Write{Data: []byte("w"), Lease: 5, Reread: true})
	if !b.NeedMerge(1, 0, zeroPage, 5) || b.NeedMerge(1, pageSize, zeroPage, 5) {
		t.Error("exactly the page that may lack the write needs a merge under the same lease")
	}
}

func TestSaveTakesTheBaseFromTheFile(t *testing.T) { // G3
	write := Write{Data: []byte("w"), Lease: 5}
	for _, c := range []struct {
		name       string
		wrote      bool
		lease      client.LeaseGeneration
		file, want string
	}{
		{"checksum", false, 6, "old.", "wNd!"},
		{"another checksum", false, 6, "Old.", "XNd."},
		{"written", true, 5, "old.", "XNd!"},
		{"written, and changed under another lease", true, 6, "Old.", "XNd."},
	} {
		b := withoutCopies()
		if c.wrote {
			b.Wrote(1, write)
		}
		b.Save(1, 0, page(c.file), c.lease)
		if c.wrote {
			b.Wrote(1, write)
		}
		current := []byte("XNd.")
		if conflict := b.Merge(1, 0, []byte("wld!"), current, 7, nil) != nil; string(current) != c.want || conflict != (c.want == "XNd.") {
			t.Errorf("%s: %q, conflict %v; want %q", c.name, current, conflict, c.want)
		}
	}
}

func TestPartialWriteKeepsTheBaseOfAPage(t *testing.T) { // G3
	for _, c := range []struct {
		name         string
		limit        int
		lease        client.LeaseGeneration
		before, want string // the file
	}{
		{"the same lease", 1, 5, "old.", "wld!"},
		{"a later lease", 1, 6, "old.", "wld!"},
		{"room for a copy", 0, 6, "old.", "wld!"},
		{"changed elsewhere", 1, 6, "oXd.", "wXd."},
	} {
		b := withoutCopies()
		if b.Limit = c.limit; !b.NeedsRenewal(1, 0) {
			t.Errorf("%s: no renewal is due", c.name)
		}
		b.Renew(1, 0, []byte("w"), page(c.before), c.lease)
		b.Wrote(1, Write{Data: []byte("w"), Lease: c.lease})
		current := page("w" + c.before[1:])
		if conflict := b.Merge(1, 0, page("wld!"), current, 7, nil) != nil; string(current[:4]) != c.want || conflict != (c.want[3] != '!') {
			t.Errorf("%s: %q, conflict %v", c.name, current[:4], conflict)
		}
	}
}

func TestAPageThatWasReadDuringAWriteIsNoConflict(t *testing.T) { // G3
	for file, want := range map[string]string{"wld.": "wld!", "wXd.": "wXd."} {
		current := page(file)
		if withoutCopies().Merge(1, 0, page("old!"), current, 6, []Range{{0, 1}}); string(current[:4]) != want {
			t.Errorf("%q becomes %q, want %q", file, current[:4], want)
		}
	}
}

func TestAConflictConcernsOnlyItsPage(t *testing.T) { // G3
	b := &Table{Limit: 1}
	b.Open(1)
	b.Fill(1, 0, slices.Concat(page("old."), page("old.")), 5, true)
	file := slices.Concat(page("NEW."), page("old."))
	for _, text := range []string{"old1", "old2"} {
		ours := slices.Concat(page(text), page(text))
		conflicts := b.Merge(1, 0, ours, file, 6, nil)
		b.WroteBack(1, 0, ours, file, conflicts)
		if !slices.Equal(conflicts, []uint64{0}) || !bytes.Equal(file, slices.Concat(page("NEW."), page(text))) {
			t.Errorf("conflicts at %v; the pages have %q and %q", conflicts, file[:4], file[pageSize:][:4])
		}
	}
}

func TestCopiesAreBoundedInBytes(t *testing.T) {
	var b Table
	for node := range uint64(80) {
		b.Open(node)
		b.Wrote(node, Write{Data: make([]byte, 1<<20), Lease: 5, Waits: true})
	}
	if got := b.copies * int(pageSize); got != 64<<20 {
		t.Errorf("the copies take %d bytes", got)
	}
}

func TestOverflowMemoryIsBoundedAndFreed(t *testing.T) { // G3
	b := &Table{copies: maxCopies, MayOverflow: func(bytes int64) bool { return bytes <= segmentBytes }}
	b.Open(1)
	if !b.FillShared(1, 0, page("old."), 5) || b.FillShared(1, pageSize, make([]byte, segmentBytes), 5) {
		t.Error("there is not room for exactly one segment")
	}
	if current := []byte("NEW."); b.Merge(1, 0, []byte("old!"), current, 6, nil) != nil || string(current) != "NEW!" {
		t.Errorf("the merge gives %q", current)
	}
	if exported := b.Export(1); len(exported.Copies) > 0 || exported.Sums[0][0] == noSum {
		t.Error("a successor does not get checksums")
	}
	b.BeginDrop(1)()
	if b.BeginDrop(1)(); b.segments != 0 || b.copies != maxCopies {
		t.Errorf("%d segments and %d copies after two drops", b.segments, b.copies)
	}
}
