package main

import (
	"path"
	"strings"

	"github.com/distrifs/distrifs/cmd/internal/cli"
)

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
	masters, err := cli.ParseMasters(master)
	if err != nil {
		return source{}, badSource(text)
	}
	// A source is stricter than a flag: it needs a host, commas, and brackets around IPv6.
	for address := range strings.SplitSeq(master, ",") {
		address = strings.TrimSpace(address)
		if strings.HasPrefix(address, ":") || strings.Contains(address, " ") ||
			strings.Count(address, ":") > 1 && !strings.HasPrefix(address, "[") {
			return source{}, badSource(text)
		}
	}
	return source{master: masters, folder: folder}, nil
}

func badSource(text string) error {
	return cli.Usagef("invalid source %q: expected HOST[:PORT][,HOST[:PORT]...][:/SUBDIR]", text)
}
