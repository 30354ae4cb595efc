//go:build linux

package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/internal/printable"
)

const mountOptions = "_netdev,dial-timeout=1m"

func (p *plan) planMount(ctx context.Context) error {
	dir, err := realPath(p.mount)
	if err != nil {
		return fmt.Errorf("--mount: %w", err)
	}
	entry := p.fstab.at(dir, filepath.Clean(p.mount))
	p.mount = dir
	present, mounted, err := mounts.At(dir)
	overlaps := func(other string) bool { return within(dir, other) || within(other, dir) }
	switch {
	case err != nil:
		return err
	case entry != nil && !entry.isDistriFS():
		return fmt.Errorf("%s has a filesystem of type %s at %s; choose another --mount", fstabFile, entry.kind, dir)
	case mounted && (entry == nil || present.Type != mountType && present.Type != "autofs"):
		return fmt.Errorf("%s is mounted at %s; unmount it, or choose another --mount", present.Source, dir)
	case entry != nil && !p.leadsToCluster(ctx, entry.masters()):
		return fmt.Errorf("%s has a line for %s, but %s does not answer for this cluster; unmount the directory and remove the line, or choose another --mount",
			fstabFile, dir, entry.masters())
	case mounted && present.Type != "autofs" && !p.has(auth.RoleClient):
		return fmt.Errorf("%s is mounted at %s, but not as a client of this cluster; unmount it first", present.Source, dir)
	case slices.ContainsFunc(slices.Concat(p.disks, p.listedDisks(), []string{p.masterDir()}), overlaps):
		return fmt.Errorf("--mount %s overlaps a directory of this host's servers", dir)
	}
	if len(p.masters) < 2 {
		p.notef("writes need a second server")
	}
	if err := p.addIdentity(auth.RoleClient); err != nil {
		return err
	}
	if _, err := os.Stat(cli.MountCacheDir); err != nil {
		p.addCommand("mkdir", "-p", "-m", "700", cli.MountCacheDir)
	}
	p.planUpdatedb(true)
	if mounted {
		p.protectMountPoint(true)
		return nil
	}
	if _, err := os.Stat("/dev/fuse"); err != nil {
		return fmt.Errorf("this host cannot mount: %w; run 'modprobe fuse'", err)
	}
	if _, err := os.Stat("/sbin/mount.distrifs"); err != nil {
		return fmt.Errorf("this host cannot mount: %w; install the package distrifs-client", err)
	}
	switch names, err := os.ReadDir(dir); {
	case errors.Is(err, fs.ErrNotExist):
		p.addCommand("mkdir", "-p", dir)
	case err != nil:
		return fmt.Errorf("--mount: %w", err)
	case len(names) > 0:
		return fmt.Errorf("--mount %s is not empty, and a mount would hide its files", dir)
	}
	p.protectMountPoint(false)
	if entry != nil {
		p.notef("%s has a line for %s already, which stays as it is", fstabFile, dir)
	} else if err := p.addLines(fstabFile, p.fstabLine()); err != nil {
		return err
	}
	if hasSystemd() {
		p.addCommand("systemctl", "daemon-reload")
	}
	p.addCommand("mount", dir)
	return nil
}

// leadsToCluster reports whether a list of masters names one of this cluster's, perhaps by an alias.
func (p *plan) leadsToCluster(ctx context.Context, list string) bool {
	if p.namesMaster(list) {
		return true
	}
	trial := *p
	return p.cluster != "" && trial.contact(ctx, list) == nil && trial.cluster == p.cluster
}

func (p *plan) namesMaster(list string) bool {
	parsed, _ := cli.ParseMasters(list) // an invalid one names none
	return slices.ContainsFunc(strings.Split(parsed, ","), func(address string) bool { return slices.Contains(p.masters, address) })
}

func (p *plan) fstabLine() string {
	options, metrics := mountOptions, fmt.Sprint("0.0.0.0:", cli.MountHTTPPort)
	l, err := net.Listen("tcp", metrics)
	if err == nil {
		l.Close()
	}
	if err != nil || slices.ContainsFunc(p.fstab, func(e fstabEntry) bool { return strings.Contains(e.options, "http="+metrics) }) {
		p.notef("port %d is taken, so this mount serves no metrics", cli.MountHTTPPort)
	} else {
		options += ",http=" + metrics
	}
	return fmt.Sprintf("%s %s distrifs %s 0 0", shortList(p.masters...), printable.FstabField(p.mount), options)
}
