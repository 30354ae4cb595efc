package dial

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"
)

// attemptDelay is the head start of each of a host's addresses over the next (RFC 8305).
const attemptDelay = 250 * time.Millisecond

// TCP connects to host:port.
func TCP(ctx context.Context, address string) (net.Conn, error) {
	var dialer net.Dialer
	name, port, named := split(address)
	if !named {
		return dialer.DialContext(ctx, "tcp", address)
	}
	ips, err := Names.resolve(ctx, name)
	if err != nil {
		return nil, fmt.Errorf("dial tcp %s: %w", address, err)
	}
	return connectLive(ctx, ips, func(ctx context.Context, ip string) (net.Conn, error) {
		return dialer.DialContext(ctx, "tcp", net.JoinHostPort(ip, port))
	})
}

// LiveFirst returns the addresses with one at the front at which a process responds, if there is
// one. It is for a caller that can ask only one at a time.
func LiveFirst(ctx context.Context, addresses []string) []string {
	return liveFirst(ctx, addresses, TCP)
}

func liveFirst(ctx context.Context, addresses []string, connect connectFunc) []string {
	if len(addresses) < 2 {
		return addresses
	}
	type found struct {
		net.Conn
		at int
	}
	ctx, cancel := context.WithTimeout(ctx, silenceLimit(addresses))
	defer cancel()
	conn, err := connectAny(ctx, addresses, func(ctx context.Context, address string) (net.Conn, error) {
		probe, err := connect(ctx, address)
		if err != nil {
			return nil, err
		}
		awaitResponse(ctx, probe, silenceLimit(addresses))
		return found{probe, slices.Index(addresses, address)}, nil
	})
	if err != nil {
		return addresses
	}
	at := conn.(found).at
	return slices.Concat(addresses[at:], addresses[:at])
}

// silenceLimit lets the last of the addresses respond before a silent first one is accepted.
func silenceLimit(addresses []string) time.Duration {
	return time.Duration(len(addresses)+2) * attemptDelay
}

type connectFunc func(ctx context.Context, ip string) (net.Conn, error)

// connectLive is connectAny that prefers an address at which a process responds. A silent one is
// used only after all others have had their turn: it may be a proxy that ignores a half-close.
func connectLive(ctx context.Context, ips []string, connect connectFunc) (net.Conn, error) {
	if len(ips) == 1 {
		return connect(ctx, ips[0])
	}
	return connectAny(ctx, ips, func(ctx context.Context, ip string) (net.Conn, error) {
		probe, err := connect(ctx, ip)
		if err != nil {
			return nil, err
		}
		awaitResponse(ctx, probe, silenceLimit(ips))
		return connect(ctx, ip)
	})
}

// awaitResponse half-closes a connection, waits until the peer reacts, and closes it. The kernel
// accepts connections for a stopped or hung process too, but only a running one closes them. This
// works for every protocol, and sends nothing that could be executed twice.
func awaitResponse(ctx context.Context, conn net.Conn, limit time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	context.AfterFunc(ctx, func() { conn.Close() })
	if half, ok := conn.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
		_, _ = conn.Read(make([]byte, 1)) // any result ends the wait
	}
}

// split also reports whether the host is a name.
func split(address string) (host, port string, named bool) {
	host, port, _ = net.SplitHostPort(address)
	return host, port, host != "" && !isIP(host)
}

func isIP(text string) bool {
	_, err := netip.ParseAddr(text)
	return err == nil
}

// connectAny returns the first connection that is made, or else the first address's error.
func connectAny(ctx context.Context, ips []string, connect connectFunc) (net.Conn, error) {
	// Unlike ctx, this ends only once no result is wanted.
	returned := make(chan struct{})
	defer close(returned)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results, errs := make(chan net.Conn), make([]error, len(ips))
	attempt := func(i int) {
		var conn net.Conn
		conn, errs[i] = connect(ctx, ips[i])
		select {
		case results <- conn:
		case <-returned:
			if conn != nil {
				conn.Close()
			}
		}
	}
	for started, failed := 0, 0; failed < len(ips); {
		var next <-chan time.Time
		if started < len(ips) {
			go attempt(started)
			started++
			next = time.After(attemptDelay)
		}
		select {
		case conn := <-results:
			if conn != nil {
				return conn, nil
			}
			failed++
		case <-next:
		}
	}
	return nil, cmp.Or(errs...)
}
