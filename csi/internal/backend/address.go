package backend

import (
	"fmt"
	"net"
	"strconv"
	"strings"
)

const defaultPort = "9420"

// withPort checks HOST[:PORT], and adds the masters' default port.
func withPort(address string) (string, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		host, port, err = net.SplitHostPort(address + ":" + defaultPort)
	}
	if err == nil {
		_, err = strconv.ParseUint(port, 10, 16)
	}
	if err != nil || host == "" || strings.ContainsAny(host, " /") || host[0] == '-' {
		return "", fmt.Errorf("%q is not HOST, HOST:PORT or [IPv6]:PORT", address)
	}
	return net.JoinHostPort(host, port), nil
}
