package cluster

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"

	"golang.org/x/net/dns/dnsmessage"
)

// The host 10.77.1.2 has the name ip-10-77-1-2.test.
func nameOf(ip string) string { return "ip-" + strings.ReplaceAll(ip, ".", "-") + ".test" }

// ipOf is the inverse of nameOf. The result is invalid for other names.
func ipOf(name string) netip.Addr {
	ip, _ := netip.ParseAddr(strings.ReplaceAll(strings.TrimSuffix(strings.TrimPrefix(name, "ip-"), ".test"), "-", "."))
	return ip
}

// SilenceNameServers drops all queries until mend is called.
func (n *Network) SilenceNameServers() (mend func()) {
	n.silent.Store(true)
	return func() { n.silent.Store(false) }
}

// serveNames answers a host's DNS queries. The hosts share the machine's resolv.conf, so each one gets
// the addresses in it on its own loopback device. No query leaves the host.
func (n *Network) serveNames(t testing.TB, h *Host) error {
	servers := map[netip.Addr]bool{netip.MustParseAddr("127.0.0.1"): true} // the resolver's default
	config, _ := os.ReadFile("/etc/resolv.conf")
	for line := range strings.Lines(string(config)) {
		if fields := strings.Fields(line); len(fields) > 1 && fields[0] == "nameserver" {
			if server, err := netip.ParseAddr(fields[1]); err == nil && server.Is4() {
				servers[server] = true
			}
		}
	}
	return h.do(func() error {
		for server := range servers {
			var added error
			if !server.IsLoopback() {
				added = ip("addr", "add", server.String(), "dev", "lo", "scope", "host")
			}
			conn, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(server, 53)))
			if err != nil {
				return errors.Join(added, err)
			}
			t.Cleanup(func() { conn.Close() })
			go n.answerQueries(conn)
		}
		return nil
	})
}

func (n *Network) answerQueries(conn net.PacketConn) {
	for packet := make([]byte, 1500); ; {
		size, from, err := conn.ReadFrom(packet)
		if err != nil {
			return
		}
		var m dnsmessage.Message
		if n.silent.Load() || m.Unpack(packet[:size]) != nil || len(m.Questions) != 1 {
			continue
		}
		q := m.Questions[0]
		m.Response, m.Authoritative, m.RecursionAvailable = true, true, true
		if address := ipOf(strings.TrimSuffix(q.Name.String(), ".")); !address.Is4() {
			m.RCode = dnsmessage.RCodeNameError
		} else if q.Type == dnsmessage.TypeA {
			m.Answers = []dnsmessage.Resource{{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}, Body: &dnsmessage.AResource{A: address.As4()}}}
		}
		if reply, err := m.Pack(); err == nil {
			conn.WriteTo(reply, from)
		}
	}
}
