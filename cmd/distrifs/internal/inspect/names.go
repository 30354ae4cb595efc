package inspect

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/dial"
)

// slowLookup is the shortest timeout that resolv.conf can set.
const slowLookup = time.Second

// checkNames judges the lookups that the other checks have caused.
func (d *findings) checkNames(ctx context.Context) {
	results := dial.Names.Results(ctx)
	var bad []string
	for _, name := range slices.Sorted(maps.Keys(results)) {
		if r := results[name]; r.Err != nil || r.Took >= slowLookup {
			bad = append(bad, name)
		}
	}
	if len(bad) == 0 {
		return
	}
	first := results[bad[0]]
	summary := fmt.Sprintf("The resolver is slow: looking up %q takes %v.", bad[0], first.Took.Round(time.Second))
	if first.Err != nil {
		summary = fmt.Sprintf("This machine cannot resolve %q: %s.", bad[0], cli.OneLine(first.Err.Error()))
	}
	if len(bad) > 1 {
		summary += fmt.Sprintf(" In all, %d names are slow or fail.", len(bad))
	}
	config, _ := os.ReadFile("/etc/resolv.conf") // without it, no server is named
	for line := range strings.Lines(string(config)) {
		if fields := strings.Fields(line); len(fields) > 1 && fields[0] == "nameserver" && !answers(ctx, fields[1], bad[0]) {
			summary += fmt.Sprintf(" The name server %s fails, or takes over %v.", fields[1], slowLookup)
		}
	}
	d.fail(diagnosis.Warning, "names", summary, "Check the name servers in /etc/resolv.conf, or list the cluster's hosts in /etc/hosts.")
}

// answers reports whether a name server promptly says anything about a name.
func answers(ctx context.Context, server, name string) bool {
	ctx, cancel := context.WithTimeout(ctx, slowLookup)
	defer cancel()
	resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, net.JoinHostPort(server, "53"))
	}}
	_, err := resolver.LookupHost(ctx, name)
	dns, failed := errors.AsType[*net.DNSError](err)
	return !failed || dns.IsNotFound
}
