package consensus

import (
	"fmt"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/proto"
)

// Renumbering gives the new address of each member that has moved, by its old one. The addresses in
// the log cannot change while the members cannot reach each other, so each member translates them.
type Renumbering map[string]string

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
		r[old], seen[old], seen[moved] = moved, true, true
	}
	return r, nil
}

// Apply returns the membership with the new addresses. A member whose new address is taken keeps its
// own: it has joined at an address that another had left.
func (r Renumbering) Apply(m Membership) Membership {
	members := slices.Clone(m.Members)
	for i, member := range members {
		if moved, ok := r[member.Address]; ok && !m.HasAddress(moved) {
			members[i].Address = moved
		}
	}
	return Membership{m.Index, members}
}

// HasAddress reports whether a member has the address.
func (m Membership) HasAddress(address string) bool {
	return slices.ContainsFunc(m.Members, func(member Member) bool { return member.Address == address })
}
