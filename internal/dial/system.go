package dial

import (
	"context"
	"errors"
	"net"
	"os/exec"
	"strings"
)

var errNoAnswer = errors.New("no name server answers")

// systemLookup resolves a name as the host's other programs do. Without cgo, Go reads only /etc/hosts
// and DNS, so getent covers the other sources of nsswitch.conf, such as myhostname and mDNS.
func systemLookup(ctx context.Context, name string) ([]string, error) {
	ips, err := net.DefaultResolver.LookupHost(ctx, name)
	if err == nil {
		return ips, nil
	}
	dns, _ := errors.AsType[*net.DNSError](err)
	if dns == nil || dns.IsTimeout { // getent would wait as long again
		return nil, errNoAnswer
	}
	out, _ := exec.CommandContext(ctx, "/usr/bin/getent", "ahosts", "--", name).Output()
	if ips = streamAddresses(string(out)); len(ips) > 0 {
		return ips, nil
	}
	if dns.IsNotFound {
		return nil, err
	}
	return nil, errNoAnswer
}

// streamAddresses parses the output of getent ahosts.
func streamAddresses(out string) (ips []string) {
	for line := range strings.Lines(out) {
		if fields := strings.Fields(line); len(fields) > 1 && fields[1] == "STREAM" && isIP(fields[0]) {
			ips = append(ips, fields[0])
		}
	}
	return ips
}
