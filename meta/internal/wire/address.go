package wire

import (
	"context"
	"net"
	"strings"

	"google.golang.org/grpc/peer"

	"github.com/distrifs/distrifs/internal/dial"
)

// Origin says where a call came from. The zero value means that this is not known.
type Origin struct {
	Host  net.IP // nil unless it came over TCP
	Local bool   // from the master's own host
}

// Remote reports whether the call is known to come from another host.
func (o Origin) Remote() bool { return o.Host != nil && !o.Local }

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

// HostOf returns the host of an address in a form that can be compared.
func HostOf(address string) string {
	host, _, _ := net.SplitHostPort(address)
	return strings.TrimSuffix(strings.ToLower(host), ".")
}

// IsUnspecified reports whether an address stands for all interfaces.
func IsUnspecified(address string) bool {
	host, _, err := net.SplitHostPort(address)
	return err == nil && (host == "" || net.ParseIP(host).IsUnspecified())
}

// RouteOf returns the route of a gRPC call.
func RouteOf(ctx context.Context) dial.Route {
	if p, ok := peer.FromContext(ctx); ok {
		return dial.RouteOf(p.Addr, p.LocalAddr)
	}
	return ""
}
