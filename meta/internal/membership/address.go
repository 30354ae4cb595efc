package membership

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"unicode"

	"google.golang.org/grpc/peer"

	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/proto"
)

// Origin says where a call came from. The zero value means that this is not known.
type Origin struct {
	Host  net.IP // nil unless it came over TCP
	Local bool   // from the master's own host
}

// OriginOf returns the origin of a gRPC call.
func OriginOf(ctx context.Context) Origin {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return Origin{}
	}
	switch from := p.Addr.(type) {
	case *net.UnixAddr:
		return Origin{Local: true}
	case *net.TCPAddr:
		to, _ := p.LocalAddr.(*net.TCPAddr)
		return Origin{Host: from.IP, Local: from.IP.IsLoopback() || to != nil && from.IP.Equal(to.IP)}
	}
	return Origin{}
}

func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address)
	return strings.TrimSuffix(strings.ToLower(host), ".")
}

func isUnspecified(address string) bool {
	ip, err := netip.ParseAddr(hostOf(address))
	return hostOf(address) == "" || err == nil && ip.IsUnspecified()
}

// IsLoopback reports whether dialing an address leads every host to itself.
func IsLoopback(address string) bool {
	host := hostOf(address)
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback() || host == "localhost" || strings.HasSuffix(host, ".localhost")
}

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
	ip, err := netip.ParseAddr(hostOf(own))
	loggedIP, loggedErr := netip.ParseAddr(hostOf(logged))
	return own != "" && (port != loggedPort || err == nil && loggedErr == nil && !ip.IsUnspecified() && ip != loggedIP)
}

// ownAddress chooses the address of a master that is getting its first peer. If it listens on all
// interfaces, the way that the peer has reached it is the best evidence.
func ownAddress(own, dialed string) string {
	if isUnspecified(own) {
		return dialed
	}
	return own
}

// joinerAddress completes and checks the address of a new member.
func joinerAddress(address string, from Origin, members consensus.Membership) (string, error) {
	if _, port, err := net.SplitHostPort(address); err == nil && isUnspecified(address) && from.Host != nil {
		address = net.JoinHostPort(from.Host.String(), port)
	}
	for _, m := range members.With(consensus.Member{Address: address}).Members {
		if err := CheckAddress(m.Address); err != nil {
			return "", err
		}
		remote := from.Host != nil && !from.Local
		if isUnspecified(m.Address) || IsLoopback(m.Address) && (remote || slices.ContainsFunc(members.Members, isRoutable) || !IsLoopback(address)) {
			return "", proto.E(proto.Invalid, "", "", fmt.Sprintf(
				"masters on other hosts cannot reach %s; start that master with --listen or --advertise set to an address that they can", m.Address))
		}
	}
	return address, nil
}

func isRoutable(m consensus.Member) bool { return !IsLoopback(m.Address) }

func spansHosts(members consensus.Membership) bool {
	hosts := map[string]bool{}
	for _, m := range members.Members {
		if !m.Learner && isRoutable(m) {
			hosts[hostOf(m.Address)] = true
		}
	}
	return len(hosts) > 1
}
