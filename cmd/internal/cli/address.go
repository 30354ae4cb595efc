package cli

import (
	"crypto/sha256"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"unicode"

	"github.com/spf13/pflag"

	"github.com/distrifs/distrifs/internal/leader"
)

// The ports of an address that names none.
const (
	MasterPort      = 9420
	ChunkserverPort = 9421

	MasterHTTPPort      = 9430
	ChunkserverHTTPPort = 9431
	MountHTTPPort       = 9432
)

// ParseAddress returns HOST:PORT for HOST:PORT, for HOST with the given port, and for PORT on
// 127.0.0.1. An IPv6 address needs brackets only if its last group could be a port.
func ParseAddress(text string, port int) (string, error) {
	address := strings.TrimSpace(text)
	host, service, err := net.SplitHostPort(address)
	switch {
	case err == nil:
	case address != "" && strings.Trim(address, "0123456789") == "" && address != "0":
		host, service = "127.0.0.1", address
	case strings.HasPrefix(address, "[") && strings.HasSuffix(address, "]") && isIPv6(address[1:len(address)-1]):
		host, service = address[1:len(address)-1], strconv.Itoa(port)
	case isIPv6(address):
		i := strings.LastIndex(address, ":")
		if isIPv6(address[:i]) && isPort(address[i+1:]) {
			return "", fmt.Errorf("ambiguous address %q: write [%s]%s or [%s]", text, address[:i], address[i:], address)
		}
		fallthrough
	case address != "":
		host, service = address, strconv.Itoa(port)
	}
	if !isPort(service) || !isIPv6(host) && strings.ContainsFunc(host, notInHostName) {
		return "", fmt.Errorf("invalid address %q: expected HOST or HOST:PORT", text)
	}
	return net.JoinHostPort(host, service), nil
}

func notInHostName(r rune) bool {
	return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune(".-_", r)
}

func isIPv6(text string) bool {
	ip, err := netip.ParseAddr(text)
	return err == nil && ip.Is6()
}

func isPort(text string) bool {
	_, err := strconv.ParseUint(text, 10, 16)
	return err == nil
}

// ParseMasters returns a comma-separated list of HOST:PORT for addresses that are separated by
// commas, semicolons or spaces.
func ParseMasters(text string) (string, error) {
	fields := strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ';' || unicode.IsSpace(r) })
	for i, field := range fields {
		var err error
		if fields[i], err = ParseAddress(field, MasterPort); err != nil {
			return "", err
		}
	}
	masters, err := leader.ParseAddresses(strings.Join(fields, ","))
	if err != nil {
		return "", fmt.Errorf("expected HOST or HOST:PORT, or up to %d of them separated by commas", leader.MaxAddresses)
	}
	return strings.Join(masters, ","), nil
}

// DefaultPort makes a string flag an address that gets port if it names none. It can be empty.
func DefaultPort(flags *pflag.FlagSet, name string, port int) {
	normalize(flags.Lookup(name), func(text string) (string, error) {
		if text == "" {
			return "", nil
		}
		return ParseAddress(text, port)
	})
}

// Advertised completes the value of --advertise with the port of listener. It can be empty.
func Advertised(text string, listener net.Listener) (string, error) {
	if text == "" {
		return "", nil
	}
	address, err := ParseAddress(text, listener.Addr().(*net.TCPAddr).Port)
	if err != nil {
		return "", Usagef("--advertise: %v", err)
	}
	return address, nil
}

// MountCacheDir is where root's mounts remember their masters. The packages create it.
const MountCacheDir = "/var/cache/distrifs-mount"

// MountMastersFile returns the file in MountCacheDir for a mount point's absolute path.
func MountMastersFile(mountpoint string) string {
	return fmt.Sprintf("%s/masters-%.8x.json", MountCacheDir, sha256.Sum256([]byte(mountpoint)))
}
