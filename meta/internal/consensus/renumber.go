package consensus

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/proto"
)

// Renumbering gives the new address of each member that has moved, by its old one. The addresses in
// the log cannot change while the members cannot reach each other, so each member translates them.
type Renumbering map[string]Move

// Move is the new address of a member.
type Move struct {
	To string
	// Member is the only one that moves. It is 0 until that is known: a lagging member may find the
	// moved one only later, in the log.
	Member uint64
}

// Nobody is the id of no member.
const Nobody uint64 = math.MaxUint64

// ParseRenumbering reads OLD=NEW pairs separated by commas. No address may appear twice, so that a
// renumbering can be repeated.
func ParseRenumbering(text string) (Renumbering, error) {
	r, seen := Renumbering{}, map[string]bool{}
	for pair := range strings.FieldsFuncSeq(text, func(c rune) bool { return c == ',' }) {
		old, moved, _ := strings.Cut(pair, "=")
		switch {
		case old == "" || moved == "" || len(moved) > MaxAddress:
			return nil, proto.E(proto.Invalid, "renumber", "", fmt.Sprintf("expected OLD=NEW, not %q", pair))
		case old == moved:
			continue
		case seen[old] || seen[moved]:
			return nil, proto.E(proto.Invalid, "renumber", "", fmt.Sprintf(
				"%q repeats an address; if a master takes over another's address, move that one first", pair))
		}
		r[old], seen[old], seen[moved] = Move{To: moved}, true, true
	}
	return r, nil
}

// Bind ties each unbound pair to the member at its new address, or else at its old one.
func (r Renumbering) Bind(m Membership) {
	for old, move := range r {
		for _, member := range m.Members {
			if move.Member == 0 && (member.Address == move.To || member.Address == old && !m.HasAddress(move.To)) {
				r[old] = Move{move.To, member.ID}
			}
		}
	}
}

// moveFormat is a line of the stored record: the old and the new address in Go's quotes, and the member's id.
// Other lines are ignored, which leaves their pairs unbound, so a later version can use a new form.
const moveFormat = "%q %q %d\n"

// Record returns a line for each bound pair.
func (r Renumbering) Record() (text string) {
	for _, old := range slices.Sorted(maps.Keys(r)) {
		if move := r[old]; move.Member != 0 {
			text += fmt.Sprintf(moveFormat, old, move.To, move.Member)
		}
	}
	return text
}

// Recall binds the pairs that are in an earlier Record.
func (r Renumbering) Recall(text string) {
	for line := range strings.Lines(text) {
		var old string
		var move Move
		if _, err := fmt.Sscanf(line, moveFormat, &old, &move.To, &move.Member); err == nil && move.To != "" && r[old].To == move.To {
			r[old] = move
		}
	}
}

// Of returns the new address of a member, if it has one.
func (r Renumbering) Of(member Member) (moved string, ok bool) {
	move, ok := r[member.Address]
	return move.To, ok && (move.Member == 0 || move.Member == member.ID)
}

// Apply returns the membership with the new addresses. A member whose new address is taken keeps its
// own: it has joined at an address that another had left.
func (r Renumbering) Apply(m Membership) Membership {
	members := slices.Clone(m.Members)
	for i, member := range members {
		if moved, ok := r.Of(member); ok && !m.HasAddress(moved) {
			members[i].Address = moved
		}
	}
	return Membership{m.Index, members}
}

// HasAddress reports whether a member has the address.
func (m Membership) HasAddress(address string) bool {
	return slices.ContainsFunc(m.Members, func(member Member) bool { return member.Address == address })
}
