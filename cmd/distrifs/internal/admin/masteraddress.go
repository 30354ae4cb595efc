package admin

import (
	"context"
	"net"
	"slices"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto/pb"
)

// memberAddress returns the group's own spelling of a master's address. Without an answer from the
// group it returns the address as given, and the request that follows reports why.
func memberAddress(ctx context.Context, conn *leader.Conn, address string) string {
	group, _ := conn.List(ctx)
	return matchAddress(group.GetMasters(), address, func(host string) []string { return dial.Names.Resolve(ctx, host) })
}

// matchAddress finds the only master that has the port of address, and a host that resolves to one of
// the same IP addresses.
func matchAddress(masters []*pb.MasterStatus, address string, lookup func(host string) []string) string {
	if len(masters) == 0 || control.FindMaster(masters, address) != nil {
		return address
	}
	host, port, _ := net.SplitHostPort(address)
	ips := lookup(host)
	var matches []string
	for _, m := range masters {
		if host, its, _ := net.SplitHostPort(m.Address); its == port && slices.ContainsFunc(lookup(host), func(ip string) bool { return slices.Contains(ips, ip) }) {
			matches = append(matches, m.Address)
		}
	}
	if len(matches) != 1 {
		return address
	}
	return matches[0]
}
