package main

import (
	"net"
	"path"
	"strings"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/leader"
)

const defaultPort = "9420"

// source is what to mount.
type source struct {
	master string // host:port, or a comma-separated list
	folder string // absolute path in the cluster
}

// parseSource reads MASTER[:/SUBFOLDER], where MASTER is host, host:port,
// [IPv6] or [IPv6]:port, or several of these separated by commas.
func parseSource(text string) (source, error) {
	master, folder := text, "/"
	if i := strings.Index(text, ":/"); i >= 0 {
		master, folder = text[:i], path.Clean(text[i+1:])
	}
	masters, err := leader.ParseAddresses(master)
	if err != nil {
		return source{}, badSource(text)
	}
	for i, master := range masters {
		host, port, err := net.SplitHostPort(master)
		if err != nil {
			port = defaultPort
			host = strings.TrimSuffix(strings.TrimPrefix(master, "["), "]")
			if strings.Contains(host, ":") != strings.HasPrefix(master, "[") {
				return source{}, badSource(text)
			}
		}
		if host == "" || port == "" || strings.ContainsAny(host, "/[] ") {
			return source{}, badSource(text)
		}
		masters[i] = net.JoinHostPort(host, port)
	}
	return source{master: strings.Join(masters, ","), folder: folder}, nil
}

func badSource(text string) error {
	return cli.Usagef("invalid source %q: expected HOST[:PORT][,HOST[:PORT]...][:/SUBDIR]", text)
}
