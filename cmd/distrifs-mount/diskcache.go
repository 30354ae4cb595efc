package main

import (
	"log/slog"
	"path/filepath"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/mounts"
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

// cacheMount returns the mount that has the cache, or the zero Mount. It reads only the mount table,
// because the disk may hang, and so follows no symbolic link.
func (s *settings) cacheMount() mounts.Mount {
	if s.cacheDir.path == "" {
		return mounts.Mount{}
	}
	table, _ := mounts.Read() // without it nothing is known against the directory
	return table.Containing(s.cacheDir.path)
}

// refuseCacheInCluster is for a new mount only: a restart must not fail over its cache.
func (s *settings) refuseCacheInCluster() error {
	if m := s.cacheMount(); m.Type == "fuse.distrifs" {
		return cli.Usagef("cache-dir %s is in the DistriFS mount %s; choose a directory on a local disk", s.cacheDir.path, m.Path)
	}
	return nil
}

var networkFilesystems = []string{"nfs", "nfs4", "cifs", "smb3", "ceph", "lustre", "9p", "afs"}

// warnOfRemoteCache does not refuse: such a filesystem may only be what lies below a missing cache
// disk, and FUSE may be local.
func (s *settings) warnOfRemoteCache(log *slog.Logger) {
	m := s.cacheMount()
	if kind, _, _ := strings.Cut(m.Type, "."); kind == "fuse" || slices.Contains(networkFilesystems, kind) {
		log.Warn("cache-dir is on a FUSE or network filesystem; a local disk is faster", "dir", s.cacheDir.path, "type", m.Type)
	}
}

func (s *settings) effectiveCacheSize() int64 {
	if s.cacheDir.path == "" {
		return 0
	}
	return int64(*s.cacheSize)
}
