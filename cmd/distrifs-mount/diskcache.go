package main

import (
	"path/filepath"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/internal/cli"
)

// cachePath is absolute from the start, like credentialsPath.
type cachePath string

func (p *cachePath) String() string { return string(*p) }
func (p *cachePath) Type() string   { return "string" }

func (p *cachePath) Set(text string) (err error) {
	if text != "" {
		text, err = filepath.Abs(text)
	}
	*p = cachePath(text)
	return err
}

// checkCache refuses only what is wrong with the options. It does not look at the disk, whose state
// must not keep a mount from starting.
func (s *settings) checkCache(p *plan) error {
	inMount, _ := filepath.Rel(p.mountpoint, s.cacheDir.String())
	switch {
	case *s.cacheDir == "" && s.flags.Changed("cache-size"):
		return cli.Usagef("cache-size needs cache-dir")
	case *s.cacheDir == "":
	case *s.cacheSize < client.MinCacheSize:
		return cli.Usagef("cache-size must be at least %v, not %v", cli.Size(client.MinCacheSize), *s.cacheSize)
	case p.options.NoLeases:
		return cli.Usagef("cache-dir needs leases, so it cannot be combined with no-leases")
	case filepath.IsLocal(inMount):
		return cli.Usagef("cache-dir %s is inside the mount point; choose a directory on a local disk", *s.cacheDir)
	}
	return nil
}

func (s *settings) effectiveCacheSize() int64 {
	if *s.cacheDir == "" {
		return 0
	}
	return int64(*s.cacheSize)
}
