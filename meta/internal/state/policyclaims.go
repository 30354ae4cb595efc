package state

import (
	"cmp"
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// Each reference to a shared chunk claims its file's policy, and the chunk has the strongest of
// them, so nobody can weaken another user's file through a reflink. That number is in
// chunk.indexLow. While the claims differ, tables.claims counts them. Both are derived at a load.

// frozenClaim is added to the policy number of a frozen copy. Such a claim counts only if no live file
// has the chunk, or snapshots would keep a file from ever getting a cheaper policy.
const frozenClaim = 1 << 31

func (t *tables) claimOf(slot uint32) uint32 {
	if len(t.policies) > 0 && t.inodes.get(slot).frozen() {
		return t.policyNumber(slot) | frozenClaim
	}
	return t.policyNumber(slot)
}

// claim counts the references of files with one policy.
type claim struct{ policy, count uint32 }

// addClaim records a reference that the chunk does not count yet.
func (t *tables) addClaim(shared, policy uint32) {
	t.countClaims(shared, t.chunks.get(shared).references(), claim{policy, 1}, claim{})
}

// dropClaim forgets a reference that the chunk still counts.
func (t *tables) dropClaim(shared, policy uint32) {
	t.countClaims(shared, t.chunks.get(shared).references(), claim{}, claim{policy, 1})
}

func (t *tables) moveClaim(shared, from, to uint32) {
	t.countClaims(shared, t.chunks.get(shared).references(), claim{to, 1}, claim{from, 1})
}

// countClaims adds and drops claims on a chunk that has so many references recorded.
func (t *tables) countClaims(shared, references uint32, add, drop claim) {
	if len(t.policies) == 0 {
		return
	}
	var room [4]claim
	list := append(room[:0], t.claims[shared]...)
	if len(list) == 0 {
		list = append(list, claim{t.chunks.get(shared).indexLow, references})
	}
	for i := range list {
		if list[i].policy == add.policy {
			list[i].count, add.count = list[i].count+add.count, 0
		}
		if list[i].policy == drop.policy {
			list[i].count -= drop.count
		}
	}
	list = slices.DeleteFunc(append(list, add), func(c claim) bool { return c.count == 0 })
	if len(list) > 1 {
		t.claims[shared] = append(t.claims[shared][:0], list...)
	} else {
		delete(t.claims, shared)
	}
	if len(list) > 0 {
		t.chunks.mut(shared).indexLow = slices.MaxFunc(list, func(a, b claim) int {
			return cmp.Or(cmp.Compare(b.policy&frozenClaim, a.policy&frozenClaim),
				compareStrength(t.policy(a.policy&^frozenClaim), t.policy(b.policy&^frozenClaim)), cmp.Compare(a.policy, b.policy))
		}).policy
	}
}

// compareStrength orders policies by the failures they survive, then by failure domain. Among equals
// replicas beat shards, a label beats none, and staying there beats moving to a cold tier, because they
// are what somebody has paid extra for.
func compareStrength(a, b proto.Policy) int {
	return cmp.Or(
		cmp.Compare(a.Survives(), b.Survives()), cmp.Compare(a.Spread/proto.SpreadRack, b.Spread/proto.SpreadRack),
		cmp.Compare(b.Data, a.Data), cmp.Compare(min(len(a.Label), 1), min(len(b.Label), 1)),
		cmp.Compare(min(len(b.ColdLabel), 1), min(len(a.ColdLabel), 1)))
}

// deriveClaims counts the claims while none has been counted.
func (t *tables) deriveClaims() {
	counted := make([]uint32, t.chunks.size())
	for slot := uint32(1); slot < t.chunks.length; slot = t.chunks.next(slot) {
		if c := t.chunks.get(slot); c.reference() {
			n := &counted[t.chunks.index(c.target())]
			t.countClaims(c.target(), *n, claim{t.claimOf(c.inode), 1}, claim{})
			*n++
		}
	}
}
