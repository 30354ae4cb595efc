//go:build race || invariants

package invariant

// Always is true in builds that check invariants without a call of Enable.
const Always = true
