//go:build linux

package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/clusterdir"
	"github.com/distrifs/distrifs/internal/chunkdir"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/internal/superblock"
	"github.com/distrifs/distrifs/proto"
)

const (
	serviceUser = "distrifs"
	diskLimit   = 30 * time.Second // allows for a disk that must spin up
)

// sandboxed are the directories that distrifs-chunkd.service cannot write to.
var sandboxed = []string{"/home", "/root", "/tmp", "/var/tmp", "/usr", "/boot", "/etc", "/var/lib/distrifs/master"}

// awaitDisk reads what the checks of a disk will read, so that a hung disk gets an error. Those checks
// report all other failures.
func awaitDisk(ctx context.Context, dir string, limit time.Duration) error {
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = os.ReadDir(dir)
		_, _ = os.ReadFile(filepath.Join(dir, superblock.Name))
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(limit):
		return fmt.Errorf("the disk at %s has not answered for %v; repair it, or leave it out of --disk and the chunkserver's settings", dir, limit)
	}
}

// resolveDisks replaces the disks by their real paths, which the order of the units depends on.
func (p *plan) resolveDisks() error {
	var resolved []string
	for _, given := range p.disks {
		dir, err := diskPath(given)
		if err != nil {
			return fmt.Errorf("--disk: %w", err)
		}
		info, err := os.Stat(dir)
		if err != nil {
			return fmt.Errorf("--disk: %w; mount the disk there first", err)
		} else if !info.IsDir() {
			return fmt.Errorf("--disk %s is not a directory; make a filesystem on the disk, mount it, and pass the mount point", dir)
		}
		for _, other := range slices.Concat(resolved, p.listedDisks()) {
			otherInfo, _ := os.Stat(other)
			if other != dir && (within(dir, other) || within(other, dir) || os.SameFile(info, otherInfo)) {
				return fmt.Errorf("--disk %s overlaps the data directory %s", dir, other)
			}
		}
		if !slices.Contains(resolved, dir) {
			resolved = append(resolved, dir)
		}
	}
	p.disks = resolved
	return nil
}

// listedDisks returns the real paths of the disks in the chunkserver's settings.
func (p *plan) listedDisks() (dirs []string) {
	for _, listed := range p.chunkd.settings["dir"] {
		if dir, err := realPath(listed); err == nil {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// planDisk formats only a mount point, because any other empty directory may be waiting for its disk.
func (p *plan) planDisk(dir string) error {
	if i := slices.IndexFunc(sandboxed, func(hidden string) bool { return within(dir, hidden) }); i >= 0 {
		return fmt.Errorf("--disk %s: the service cannot write below %s; mount the disk below /srv", dir, sandboxed[i])
	}
	owned, err := ownedByService(dir)
	if err != nil {
		return err
	}
	formatted, err := p.checkContents(dir, owned)
	if err != nil {
		return fmt.Errorf("--disk %s: %w", dir, err)
	}
	drained := p.isReused(dir)
	if own, its := p.ownNode(), p.nodeOf([]string{dir}); its != 0 && its != own && !drained {
		return fmt.Errorf("--disk %s belongs to chunkserver %d, and this host's other disks to chunkserver %d; to use its data, set up a new host with "+
			"all disks of chunkserver %[2]d; to use its space, first retire its host with 'distrifs hosts retire', and make a new filesystem on it", dir, its, own)
	}
	format := []string{"distrifs-chunkd", "--format", "--dir", dir}
	switch _, mounted, err := mounts.At(dir); {
	case err != nil:
		return err
	case !mounted && !formatted && (p.fstab.at(dir) != nil || slices.Contains(p.listedDisks(), dir)):
		return fmt.Errorf("no disk is mounted at %s; mount it first", dir)
	case !mounted && !formatted:
		return fmt.Errorf("no disk is mounted at %s; mount it, or to use a plain directory, first run: %s", dir, printable.Words(format...))
	case mounted && p.fstab.at(dir) == nil:
		p.notef("%s is not in %s; see that it is mounted at boot", dir, fstabFile)
	}
	if err := unix.Access(dir, unix.W_OK); err != nil {
		return fmt.Errorf("--disk %s: %w", dir, err)
	}
	if !owned {
		p.addCommand("chown", "-R", serviceUser+":", dir)
	}
	if !formatted || drained {
		p.addCommand(format...)
	}
	return nil
}

// checkContents accepts an empty directory, and a data directory that no other cluster has used. The
// chunkserver checks more closely, but only after the directory has changed its owner.
func (p *plan) checkContents(dir string, owned bool) (formatted bool, err error) {
	if sb, err := readSuperblock(dir); err == nil {
		if cluster := proto.ClusterID(sb.Cluster).String(); sb.Joined() && cluster != p.cluster {
			return true, fmt.Errorf("it holds data of the cluster %s, and setup leaves that alone; join that cluster, or choose another disk", cluster)
		}
		return true, nil
	} else if !errors.Is(err, fs.ErrNotExist) {
		return true, err
	}
	if owned && clusterdir.Exists(filepath.Join(dir, "lock")) { // formatting was interrupted
		return false, nil
	}
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if e.Name() != "lost+found" {
			return false, fmt.Errorf("it contains %q, and setup leaves that alone; choose a disk without other files", e.Name())
		}
	}
	return false, err
}

func readSuperblock(dir string) (sb superblock.Superblock, err error) {
	text, err := disk.ReadFile(disk.OS, filepath.Join(dir, superblock.Name), superblock.Limit)
	if err != nil {
		return sb, err
	}
	if sb, err = superblock.Decode(text); err != nil {
		return sb, fmt.Errorf("read the superblock: %w", err)
	}
	return sb, nil
}

// isReused reports whether a disk was drained, and is new to this host's settings.
func (p *plan) isReused(dir string) bool {
	return chunkdir.IsDrained(disk.OS, dir) && !slices.Contains(p.listedDisks(), dir)
}

// ownNode returns the number that this host's chunkserver will have, or 0 if it is new.
func (p *plan) ownNode() uint32 {
	return p.nodeOf(slices.DeleteFunc(slices.Concat(p.listedDisks(), p.disks), p.isReused))
}

// nodeOf returns the number of the chunkserver that the disks belong to, or 0.
func (p *plan) nodeOf(dirs []string) uint32 {
	for _, dir := range dirs {
		if sb, err := readSuperblock(dir); err == nil && sb.Joined() {
			return uint32(sb.Node)
		}
	}
	return 0
}

func ownedByService(dir string) (bool, error) {
	owner, err := user.Lookup(serviceUser)
	if err != nil {
		return false, fmt.Errorf("%w; a server needs the package distrifs", err)
	}
	info, err := os.Stat(dir)
	return err == nil && fmt.Sprint(info.Sys().(*syscall.Stat_t).Uid) == owner.Uid, err
}
