package health

import (
	"cmp"
	"slices"
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// An unverified replica may be from a recent image of its disk, or may only have lost power. The
// members of a chain apply the same writes in the same order and count them, so one that has counted
// the most has missed none that was synced. It is confirmed, and then ranks as after a power loss.
// The others are resynced.

// newer compares two replicas by version, and then by their write counts, which wrap around.
func newer(a, b registry.Member) int {
	return cmp.Or(cmp.Compare(a.Holds.Version, b.Holds.Version), cmp.Compare(int32(a.Writes-b.Writes), 0))
}

// answers reports whether a member can say what it holds.
func answers(m registry.Member) bool { return m.Connected && m.Known && !m.Holds.Offline() }

// testifies reports whether a member's write count says how far the chunk has come.
func testifies(m registry.Member, c state.Chunk) bool {
	return answers(m) && UpToDate(m.Holds, c) && !m.Holds.Corrupt && !m.Holds.Copied && !m.Holds.Outdated
}

// verifiable reports whether enough members answer to confirm an unverified replica: all, or one that
// is verified, or two once the others are given up. A single one never vouches for itself.
func verifiable(c state.Chunk, members []registry.Member, giveUp time.Duration) (ok, anyVerified bool) {
	unverified, absent, awaited := 0, false, false
	for _, m := range members {
		switch {
		case !answers(m):
			absent, awaited = true, awaited || m.Silence < giveUp && !m.Holds.Offline()
		case !testifies(m, c):
		case m.Holds.Unverified:
			unverified++
		default:
			anyVerified = true
		}
	}
	return unverified > 0 && (anyVerified || !absent || unverified > 1 && !awaited), anyVerified
}

// Verifiable reports whether Confirmed may find a member once the write counts are known.
func (h Chain) Verifiable() bool { return h.verifiable }

// Confirmed lists the unverified members that have missed no synced write. It needs the write counts.
func (h Chain) Confirmed() []proto.NodeID {
	return h.Select(func(m registry.Member) bool {
		return h.verifiable && m.Holds.Unverified && testifies(m, h.Chunk) && !slices.ContainsFunc(h.Members, func(other registry.Member) bool {
			if other.Holds.Sound() && other.Holds.Version == m.Holds.Version { // it is exact, so any difference counts
				return testifies(other, h.Chunk) && other.Writes != m.Writes
			}
			return testifies(other, h.Chunk) && newer(other, m) > 0
		})
	})
}
