package monitor

import (
	"errors"
	"fmt"
	"net"
	"syscall"

	"github.com/spf13/pflag"
	"golang.org/x/net/netutil"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/proto"
)

// Flags are the values of --http and --pprof.
type Flags struct {
	role        string
	defaultPort int
	address     string
	pprof       bool
}

// NewFlags declares the flags. role labels the process in distrifs_build_info, and defaultPort
// completes an address that has none.
func NewFlags(flags *pflag.FlagSet, role string, defaultPort int) *Flags {
	f := &Flags{role: role, defaultPort: defaultPort}
	flags.StringVar(&f.address, "http", "", fmt.Sprintf(
		"serve /metrics, /healthz and /readyz on this `address` (host:port; the port defaults to %d); off if empty or 'none'", defaultPort))
	flags.BoolVar(&f.pprof, "pprof", false, "also serve Go profiles under /debug/pprof/ to anyone who can reach --http")
	return f
}

// Listen opens the port. It returns nil without --http.
func (f *Flags) Listen() (net.Listener, error) {
	if f.address == "" || f.address == "none" {
		if f.pprof {
			return nil, cli.Usagef("--pprof needs --http")
		}
		return nil, nil
	}
	address, err := cli.ParseAddress(f.address, f.defaultPort)
	if err != nil {
		return nil, cli.Usagef("--http: %v", err)
	}
	listener, err := net.Listen("tcp", address)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return nil, proto.E(proto.InUse, "listen on", address, "another process is using the port; stop it or change --http")
	case err != nil:
		return nil, fmt.Errorf("%w; --http takes a HOST:PORT of this machine, such as 127.0.0.1:%d", err, f.defaultPort)
	}
	return netutil.LimitListener(listener, maxConnections), nil
}
