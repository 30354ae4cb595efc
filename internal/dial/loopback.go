package dial

import (
	"net"
	"strings"
)

// IsLoopback reports whether dialing an address leads every host to itself.
func IsLoopback(address string) bool {
	host, _, _ := split(address)
	host = strings.TrimSuffix(strings.ToLower(host), ".")
	return net.ParseIP(host).IsLoopback() || host == "localhost" || strings.HasSuffix(host, ".localhost")
}

// Route is the IP address at which a caller on another host has reached a server. It is empty for a
// caller on the server's own host.
type Route string

// RouteOf returns the route of a connection.
func RouteOf(caller, server net.Addr) Route {
	from, _ := caller.(*net.TCPAddr)
	to, _ := server.(*net.TCPAddr)
	if from == nil || to == nil || from.IP.IsLoopback() || to.IP.IsLoopback() || from.IP.Equal(to.IP) {
		return ""
	}
	return Route(to.IP.String())
}

// Address translates an address of the server's for the caller, to whom loopback is another host.
func (r Route) Address(address string) string {
	if r == "" || !IsLoopback(address) {
		return address
	}
	_, port, _ := split(address)
	return net.JoinHostPort(string(r), port)
}

// Addresses translates a list.
func (r Route) Addresses(addresses []string) (translated []string) {
	for _, address := range addresses {
		translated = append(translated, r.Address(address))
	}
	return translated
}

// IPs translates the answer of the server's resolver. Many hosts map their own name to loopback.
func (r Route) IPs(ips []string) (translated []string) {
	for _, ip := range ips {
		if r != "" && net.ParseIP(ip).IsLoopback() {
			ip = string(r)
		}
		translated = append(translated, ip)
	}
	return translated
}
