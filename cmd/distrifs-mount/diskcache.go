package main

import (
	"path/filepath"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/internal/cli"
)

// checkCache refuses only what is wrong with the options. It does not look at the disk, whose state
// must not keep a mount from starting.
func (s *settings) checkCache(p *plan) error {
	inMount, _ := filepath.Rel(p.mountpoint, s.cacheDir.String())
	switch {
	case s.cacheDir.path == "" && s.flags.Changed("cache-size"):
		return cli.Usagef("cache-size needs cache-dir")
	case s.cacheDir.path == "":
	case *s.cacheSize < client.MinCacheSize:
		return cli.Usagef("cache-size must be at least %v, not %v", cli.Size(client.MinCacheSize), *s.cacheSize)
	case p.options.NoLeases:
		return cli.Usagef("cache-dir needs leases, so it cannot be combined with no-leases")
	case filepath.IsLocal(inMount):
		return cli.Usagef("cache-dir %s is inside the mount point; choose a directory on a local disk", s.cacheDir.path)
	}
	return nil
}

func (s *settings) effectiveCacheSize() int64 {
	if s.cacheDir.path == "" {
		return 0
	}
	return int64(*s.cacheSize)
}
