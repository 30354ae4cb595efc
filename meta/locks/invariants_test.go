package locks

import (
	"testing"

	"github.com/distrifs/distrifs/internal/invariant/invarianttest"
)

func TestMain(m *testing.M) { invarianttest.Main(m) }

func TestConflictingLocksAreNoticed(t *testing.T) {
	table := New(Limits{Held: 10, HeldBySession: 10})
	l := Lock{Inode: 5, Owner: Owner{Session: 1}, Mode: Exclusive}
	table.Claim(l)
	l.Owner.Session = 2
	invarianttest.Fires(t, "conflicts", func() { table.give(table.file(l.file()), l, table.mayGrow) })
}
