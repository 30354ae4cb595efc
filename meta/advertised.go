package meta

import (
	"context"
	"net"
	"strings"

	"github.com/google/uuid"
	"google.golang.org/grpc/peer"

	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
)

// checkAddress refuses an advertised address that cannot lead others to the applicant.
func (m *Master) checkAddress(ctx context.Context, who applicant) error {
	if from := remoteHost(ctx); from != nil && isHostLocal(who.address) {
		return who.refusal(proto.Invalid, "it runs on %v and no other host can reach this address: "+
			"start it with --listen %s, or with --advertise", from, net.JoinHostPort(from.String(), "PORT"))
	}
	if other, ok := m.otherAt(who.address, who.instance); ok && m.responds(ctx, other.ID) {
		return who.refusal(proto.Invalid, "chunkserver %d is running with the same address: give each its own --advertise", other.ID)
	}
	return nil
}

// otherAt finds a connected chunkserver of another instance at an address.
func (m *Master) otherAt(address string, instance uuid.UUID) (state.NodeInfo, bool) {
	return m.findNode(func(n state.NodeInfo) bool {
		return n.Address == address && n.Instance != instance && m.nodes.Connected(n.ID)
	})
}

// remoteHost is the address that a call came from, or nil if that is the master's own host.
func remoteHost(ctx context.Context) net.IP {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return nil
	}
	from, _ := p.Addr.(*net.TCPAddr)
	to, _ := p.LocalAddr.(*net.TCPAddr)
	if from == nil || to == nil || from.IP.IsLoopback() || from.IP.Equal(to.IP) {
		return nil
	}
	return from.IP
}

// isHostLocal reports whether dialling an address leads every host to itself.
func isHostLocal(address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return false
	}
	if ip := net.ParseIP(host); ip != nil {
		return ip.IsLoopback() || ip.IsUnspecified()
	}
	host = strings.TrimSuffix(strings.ToLower(host), ".")
	return host == "" || host == "localhost" || strings.HasSuffix(host, ".localhost")
}
