package dial

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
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
	return connectAny(ctx, ips, func(ctx context.Context, ip string) (net.Conn, error) {
		return dialer.DialContext(ctx, "tcp", net.JoinHostPort(ip, port))
	})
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
func connectAny(ctx context.Context, ips []string, connect func(context.Context, string) (net.Conn, error)) (net.Conn, error) {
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
