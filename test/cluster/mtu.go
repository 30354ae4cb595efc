package cluster

import (
	"fmt"
	"os/exec"
	"testing"
)

// CanDropLarge reports whether DropLarge works here. It needs the package nftables.
func (n *Network) CanDropLarge() bool { return n != nil && n.nft("list ruleset") == nil }

// DropLarge silently drops the packets of over 1,000 bytes to a host, from it, or both, as a switch
// port with a wrong MTU does. It returns a function that undoes it.
func (n *Network) DropLarge(t testing.TB, h *Host, inward, outward bool) (mend func()) {
	t.Helper()
	rules := "add table ip mtu; add chain ip mtu drops { type filter hook forward priority 0; }"
	for field, wanted := range map[string]bool{"daddr": inward, "saddr": outward} {
		if wanted {
			rules += fmt.Sprintf("; add rule ip mtu drops ip %s %s meta length > 1000 drop", field, h.Address)
		}
	}
	apply := func(rules string) {
		if err := n.nft(rules); err != nil {
			t.Fatal(err)
		}
	}
	apply(rules)
	return func() { apply("delete table ip mtu") }
}

// nft changes the firewall of the router.
func (n *Network) nft(rules string) error {
	return n.router.do(func() error {
		if out, err := exec.Command("nft", rules).CombinedOutput(); err != nil {
			return fmt.Errorf("nft %s: %w: %s", rules, err, out)
		}
		return nil
	})
}
