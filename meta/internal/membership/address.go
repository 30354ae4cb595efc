package membership

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"unicode"

	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
)

// CheckAddress refuses what cannot be a member's address.
func CheckAddress(address string) error {
	_, port, err := net.SplitHostPort(address)
	odd := func(r rune) bool { return r == ',' || r == ' ' || !unicode.IsPrint(r) }
	if err != nil || port == "" || port == "0" || len(address) > consensus.MaxAddress || strings.ContainsFunc(address, odd) {
		return proto.E(proto.Invalid, "", "", fmt.Sprintf("the address %q must be one HOST:PORT, such as 10.0.0.1:9420", address))
	}
	return nil
}

// Contradicts reports whether a master that listens on own cannot be the member that its group
// knows at logged. Names and unspecified hosts may stand for any address.
func Contradicts(own, logged string) bool {
	_, port, _ := net.SplitHostPort(own)
	_, loggedPort, _ := net.SplitHostPort(logged)
	ip, err := netip.ParseAddr(wire.HostOf(own))
	loggedIP, loggedErr := netip.ParseAddr(wire.HostOf(logged))
	return own != "" && (port != loggedPort || err == nil && loggedErr == nil && !ip.IsUnspecified() && ip != loggedIP)
}

// ownAddress chooses the address of a master that is getting its first peer. If it listens on all
// interfaces, the way that the peer has reached it is the best evidence.
func ownAddress(own, dialed string) string {
	if wire.IsUnspecified(own) {
		return dialed
	}
	return own
}

// joinerAddress completes and checks the address of a new member.
func joinerAddress(address string, from wire.Origin, members consensus.Membership) (string, error) {
	if _, port, err := net.SplitHostPort(address); err == nil && wire.IsUnspecified(address) && from.Host != nil {
		address = net.JoinHostPort(from.Host.String(), port)
	}
	for _, m := range members.With(consensus.Member{Address: address}).Members {
		if err := CheckAddress(m.Address); err != nil {
			return "", err
		}
		if wire.IsUnspecified(m.Address) || dial.IsLoopback(m.Address) && (from.Remote() || slices.ContainsFunc(members.Members, isRoutable) || !dial.IsLoopback(address)) {
			return "", proto.E(proto.Invalid, "", "", fmt.Sprintf(
				"masters on other hosts cannot reach %s; start that master with --listen or --advertise set to an address that they can", m.Address))
		}
	}
	return address, nil
}

func isRoutable(m consensus.Member) bool { return !dial.IsLoopback(m.Address) }

func spansHosts(members consensus.Membership) bool {
	hosts := map[string]bool{}
	for _, m := range members.Members {
		if !m.Learner && isRoutable(m) {
			hosts[wire.HostOf(m.Address)] = true
		}
	}
	return len(hosts) > 1
}
