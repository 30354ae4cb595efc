package leases

import (
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/byterange"
	"github.com/distrifs/distrifs/internal/invariant/invarianttest"
)

func TestMain(m *testing.M) { invarianttest.Main(m) }

func TestIncompatibleLeasesAreNoticed(t *testing.T) {
	const ino = 5
	bytes := byterange.Set{{Start: 0, End: 10}}
	for want, grant := range map[string]func(table *Table, a, b *account){
		"conflicting leases": func(table *Table, a, b *account) {
			table.Grant(a.id, ino, Shared)
			table.grant(b, ino, Exclusive, table.limits, true) // as if its claim had been granted
		},
		"overlapping range leases": func(table *Table, a, b *account) {
			table.RestoreRanges(a.id, ino, bytes, false)
			table.addRanges(b, table.insertRanges(b, ino), bytes, false)
		},
		"two leases": func(table *Table, a, _ *account) {
			table.insert(a, ino, Shared, 0)
			table.insert(a, ino, Shared, 0)
			table.assertCompatible(a.id, ino)
		},
	} {
		table := New(Limits{Held: 10, HeldBySession: 10}, time.Now)
		table.Open(1)
		table.Open(2)
		invarianttest.Fires(t, want, func() { grant(table, table.accounts[1], table.accounts[2]) })
	}
}
