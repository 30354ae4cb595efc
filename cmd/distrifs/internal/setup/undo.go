//go:build linux

package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/clusterdir"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/proto"
)

// undoMark is an empty file that exists while an undo is unfinished. The stopped servers can then no
// longer show that the cluster does without them.
const undoMark = "/var/lib/distrifs/undoing"

// prepareUndo makes all checks and lists the steps. Each of them leaves what the later ones need to
// be listed again, so the credentials and the settings go last.
func (p *plan) prepareUndo(ctx context.Context) (err error) {
	if p.fstab, err = readFstab(fstabFile); err != nil {
		return err
	}
	for _, stage := range []func(context.Context) error{
		p.readServers, p.readCredentials, p.findStores, p.checkDispensable, p.undoMounts, p.undoServers, p.undoCredentials, p.undoSettings,
	} {
		if err := stage(ctx); err != nil {
			return err
		}
	}
	if p.storesData() || clusterdir.Exists(undoMark) {
		p.addRemoval(undoMark)
	}
	return nil
}

// findStores sets p.disks to the data directories in the settings, but for those of another cluster.
func (p *plan) findStores(ctx context.Context) error {
	if i := slices.IndexFunc(roles, p.has); i >= 0 {
		p.cluster = p.credentials[roles[i]].Peer.Cluster.String()
	}
	for _, dir := range p.chunkd.settings["dir"] {
		if err := awaitDisk(ctx, dir, diskLimit); err != nil {
			return err
		}
	}
	for _, dir := range p.listedDisks() {
		switch sb, err := readSuperblock(dir); {
		case errors.Is(err, fs.ErrNotExist):
			p.notef("%s holds no data; if its disk is not mounted, the data there stays", dir)
		case err != nil:
			p.notef("%s stays as it is: %v", dir, err)
		case sb.Joined() && proto.ClusterID(sb.Cluster).String() != p.cluster:
			p.notef("%s stays as it is: this host has no credentials for its cluster %v", dir, proto.ClusterID(sb.Cluster))
		case !slices.Contains(p.disks, dir):
			p.disks = append(p.disks, dir)
		}
	}
	if clusterdir.HasMetadata(p.masterDir()) && !p.has(auth.RoleMaster) {
		return fmt.Errorf("%s holds a cluster but no credentials, so setup has not made it, and leaves it alone", p.masterDir())
	}
	return nil
}

func (p *plan) storesData() bool { return len(p.disks) > 0 || clusterdir.HasMetadata(p.masterDir()) }

// undoMounts comes first, so that a mount saves its data while the servers run, and a busy one stops
// the run before anything is destroyed.
func (p *plan) undoMounts(context.Context) error {
	table, err := mounts.Read()
	if err != nil {
		return err
	}
	var removed []fstabEntry
	for _, entry := range p.fstab {
		if !entry.isDistriFS() {
			continue
		}
		if strings.Contains(entry.options, "credentials=") || !strings.HasPrefix(entry.options, mountOptions) && !p.namesMaster(entry.masters()) {
			p.notef("setup has not written the line for %s in %s, so it stays", entry.dir, fstabFile)
			continue
		}
		removed = append(removed, entry)
		if present, _ := table.At(entry.dir); present.Type == mountType {
			p.addCommand("umount", "-c", entry.dir)
		}
		p.add("make "+entry.dir+" an ordinary directory", func(context.Context) error { return unprotect(entry.dir) })
		p.addRemoval(cli.MountMastersFile(entry.dir))
	}
	for _, m := range table {
		if m.Type == mountType && p.fstab.at(m.Path) == nil {
			p.notef("%s is not in %s, and stays mounted", m.Path, fstabFile)
		}
	}
	if len(removed) == 0 {
		return nil
	}
	if !slices.ContainsFunc(p.fstab, func(e fstabEntry) bool { return e.isDistriFS() && !slices.Contains(removed, e) }) {
		p.planUpdatedb(false)
	}
	err = p.removeLines(fstabFile, func(line string) bool {
		return slices.ContainsFunc(parseFstab(line), func(e fstabEntry) bool { return slices.Contains(removed, e) })
	})
	if hasSystemd() {
		p.addCommand("systemctl", "daemon-reload")
	}
	return err
}

func (p *plan) undoServers(ctx context.Context) error {
	if p.storesData() && !clusterdir.Exists(undoMark) {
		p.add("create "+undoMark, func(context.Context) error { return disk.ReplaceFile(disk.OS, undoMark, nil, 0o644) })
	}
	for _, s := range []*server{p.chunkd, p.master} {
		if s.property(ctx, "UnitFileState") == "enabled" || !slices.Contains([]string{"", "inactive", "failed"}, s.property(ctx, "ActiveState")) {
			p.addCommand("systemctl", "disable", "--now", s.unit)
		}
	}
	for _, dir := range p.disks {
		p.add("erase the chunkserver's files in "+dir, func(context.Context) error { return whileLocked(dir, clusterdir.EraseStore) })
	}
	for _, dir := range p.listedDisks() {
		_, err := readSuperblock(dir)
		if owned, _ := ownedByService(dir); owned && (slices.Contains(p.disks, dir) || errors.Is(err, fs.ErrNotExist)) {
			p.add("give "+dir+" back to root", func(context.Context) error {
				return errors.Join(ignoreAbsent(os.Lchown(filepath.Join(dir, "lost+found"), 0, 0)), os.Chown(dir, 0, 0))
			})
		}
	}
	if dir := p.masterDir(); clusterdir.HasMetadata(dir) || clusterdir.Exists(filepath.Join(dir, "lock")) {
		p.add("erase the master's files in "+dir, func(context.Context) error { return whileLocked(dir, clusterdir.EraseMaster) })
	}
	return nil
}

// whileLocked fails beside a server that was started by hand.
func whileLocked(dir string, erase func(string) error) error {
	lock, err := disk.OS.Lock(filepath.Join(dir, "lock"))
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := erase(dir); err != nil {
		return err
	}
	return disk.OS.SyncDir(dir)
}

func (p *plan) undoCredentials(context.Context) error {
	files := []string{chunkdMastersFile, "/var/lib/distrifs/removed-services"}
	for _, role := range roles {
		dir := p.credentialsDir(role)
		files = append(files, auth.PendingKeyFile(dir, role), auth.File(dir, role))
		if role == auth.RoleMaster { // where a new cluster's first administrator is saved
			files = append(files, auth.File(dir, auth.RoleAdmin))
		}
	}
	if files = slices.DeleteFunc(files, func(file string) bool { return !clusterdir.Exists(file) }); len(files) > 0 {
		p.addRemoval(files...)
	}
	return nil
}

// undoSettings keeps what the package's files set themselves: the master's directory and the ports.
func (p *plan) undoSettings(context.Context) error {
	return errors.Join(
		p.removeLines(p.master.file, regexp.MustCompile(`^DISTRIFS_(ADVERTISE|JOIN)=`).MatchString),
		p.removeLines(p.chunkd.file, regexp.MustCompile(`^DISTRIFS_(ADVERTISE|MASTER|DIR)=`).MatchString))
}

func (p *plan) addRemoval(files ...string) {
	p.add("remove "+strings.Join(files, " "), func(context.Context) (err error) {
		for _, file := range files {
			err = errors.Join(err, ignoreAbsent(os.Remove(file)))
		}
		return err
	})
}

func ignoreAbsent(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// destruction says what the steps destroy.
func (p *plan) destruction() string {
	var parts []string
	if clusterdir.HasMetadata(p.masterDir()) {
		parts = append(parts, "the metadata in "+p.masterDir())
	}
	if len(p.disks) > 0 {
		parts = append(parts, "the data in "+strings.Join(p.disks, ", "))
	}
	text := "this destroys " + strings.Join(append(parts, "this host's credentials"), " and ")
	if p.loss != "" {
		text += ", and with them " + p.loss
	}
	return cli.OneLine(text)
}
