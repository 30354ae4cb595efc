package monitor

import (
	"errors"
	"fmt"
	"net"
	"syscall"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/net/netutil"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/proto"
)

// umount returns before the mount's process has closed its port, so the next one retries briefly.
const listenRetries = 6

var listenBackoff = backoff.Policy{Min: 20 * time.Millisecond, Max: 500 * time.Millisecond}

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
	cli.MarkSettings(flags, "http", "pprof")
	return f
}

// Address checks the flags, and returns the address to listen on. It is empty without --http.
func (f *Flags) Address() (string, error) {
	if f.isOff() {
		if f.pprof {
			return "", cli.Usagef("--pprof needs --http")
		}
		return "", nil
	}
	address, err := cli.ParseAddress(f.address, f.defaultPort)
	if err != nil {
		return "", cli.Usagef("--http: %v", err)
	}
	return address, nil
}

// Listen opens the port. It returns nil without --http.
func (f *Flags) Listen() (net.Listener, error) {
	address, err := f.Address()
	if address == "" {
		return nil, err
	}
	listener, err := net.Listen("tcp", address)
	for try := 0; try < listenRetries && errors.Is(err, syscall.EADDRINUSE); try++ {
		time.Sleep(listenBackoff.Delay(try))
		listener, err = net.Listen("tcp", address)
	}
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return nil, proto.E(proto.InUse, "listen on", address, "another process is using the port; stop it or change --http")
	case err != nil:
		return nil, fmt.Errorf("%w; --http takes a HOST:PORT of this machine, such as 127.0.0.1:%d", err, f.defaultPort)
	}
	return netutil.LimitListener(listener, maxConnections), nil
}

func (f *Flags) isOff() bool { return f.address == "" || f.address == "none" }
