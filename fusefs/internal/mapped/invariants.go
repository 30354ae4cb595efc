package mapped

import "github.com/distrifs/distrifs/internal/invariant"

// check verifies the counts on which a file's limits and retirements rest. t.mu is held.
func (t *Table) check(f *file) {
	copies := 0
	for _, g := range f.generations {
		copies += len(g.copies) - g.overflow.copies
		if g.holds < 0 {
			invariant.Fail("a write-back of node %d has released its bases twice", f.node)
		}
		if len(g.written) > len(g.copies) || len(g.saved) > len(g.copies) {
			invariant.Fail("node %d has second versions of pages that have no copy", f.node)
		}
	}
	if copies != f.copies || f.copies > t.copies {
		invariant.Fail("node %d has %d copies, but %d are counted for it and %d in all", f.node, copies, f.copies, t.copies)
	}
}

// checkCopied verifies that a page which the exclusive lease does not protect can be merged.
func checkCopied(f *file, off uint64) {
	if f.find(off).copy == nil {
		invariant.Fail("the page at %d of node %d has neither a copy nor the exclusive lease", off, f.node)
	}
}
