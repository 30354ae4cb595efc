package main

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/keeper"
	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/internal/ownmount"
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

// mountOf returns the mount that has a path without symlinks, or the zero Mount.
func mountOf(path string) mounts.Mount {
	table, _ := mounts.Read() // without it nothing is known against the path
	return table.Containing(path)
}

var errNotLocal = errors.New("choose a directory on a local disk")

// checkOutsideCluster takes a cache-dir and the path to which it leads.
func checkOutsideCluster(dir, resolved string) error {
	if m := mountOf(resolved); m.Type == "fuse.distrifs" {
		return fmt.Errorf("cache-dir %s is in the DistriFS mount %s; %w", dir, m.Path, errNotLocal)
	}
	return nil
}

// refuseMistakenCache is for a new mount only: a restart must not fail over its cache. The disk may
// hang, so symlinks are left to cacheDisk.
func (s *settings) refuseMistakenCache() error {
	dir := s.cacheDir
	if dir.path == "" {
		return nil
	}
	if first := dir.given[0]; first == '~' || first == '$' {
		return cli.Usagef("cache-dir %s begins with a %c that no shell has expanded; give an absolute path", dir.given, first)
	}
	if err := checkOutsideCluster(dir.path, dir.path); err != nil {
		return cli.Usagef("%v", err)
	}
	return nil
}

// cacheDisk is the host's filesystem, except that it keeps the cache out of DistriFS mounts.
type cacheDisk struct {
	disk.FS
	dir    string
	future ownmount.Points // of a mount that is yet to be made
}

func (w *worker) cacheDisk() disk.FS {
	d := cacheDisk{FS: disk.OS, dir: w.cacheDir.path}
	if d.dir != "" && w.role == keeper.First {
		d.future = ownmount.Points{realPath(w.plan.mountpoint)}
	}
	return d
}

// MkdirAll of the cache's subdirectory begins each attempt to use it.
func (d cacheDisk) MkdirAll(name string, perm fs.FileMode) error {
	if filepath.Dir(name) == d.dir {
		if d.future.Contains(name) || ownmount.Contains(name) {
			return fmt.Errorf("cache-dir %s leads into the mount point; %w", d.dir, errNotLocal)
		}
		if err := checkOutsideCluster(d.dir, existingAncestor(name)); err != nil {
			return err
		}
	}
	return d.FS.MkdirAll(name, perm)
}

// Describe serves disk.Describe.
func (d cacheDisk) Describe(dir string) (disk.FSInfo, error) { return disk.Describe(d.FS, dir) }

// existingAncestor resolves as much of an absolute path as exists.
func existingAncestor(path string) string {
	for ; path != "/"; path = filepath.Dir(path) {
		if resolved, err := filepath.EvalSymlinks(path); err == nil {
			return resolved
		}
	}
	return path
}

func cacheError(c *client.Client) error { return hooks.Mount(c).DiskCacheError() }

var networkFilesystems = []string{"nfs", "nfs4", "cifs", "smb3", "ceph", "lustre", "9p", "afs"}

// warnOfCache tells the log and the user who mounts. A remote filesystem is not refused: it may only
// be what lies below a missing cache disk, and FUSE may be local.
func (w *worker) warnOfCache(c *client.Client) {
	dir := w.cacheDir.path
	if dir == "" || w.role != keeper.First {
		return
	}
	var problems []string
	if err := cacheError(c); err != nil {
		problems = append(problems, "takes no data for now: "+err.Error())
	}
	if kind, _, _ := strings.Cut(mountOf(dir).Type, "."); kind == "fuse" || slices.Contains(networkFilesystems, kind) {
		problems = append(problems, "is on a FUSE or network filesystem, which is slower than a local disk")
	}
	if strings.Contains(dir, "/$") {
		problems = append(problems, "has a variable that no shell has expanded")
	}
	if _, err := cli.ParseSize(filepath.Base(dir)); err == nil && strings.ContainsAny(filepath.Base(dir), "MGT") {
		problems = append(problems, "looks like a size, which belongs in cache-size")
	}
	if len(problems) > 0 {
		warning := fmt.Errorf("cache-dir %s %s", dir, strings.Join(problems, "; it "))
		w.log.Warn("the disk cache has a problem", "error", warning)
		w.keeper.Warn(warning)
	}
}

func (s *settings) effectiveCacheSize() int64 {
	if s.cacheDir.path == "" {
		return 0
	}
	return int64(*s.cacheSize)
}
