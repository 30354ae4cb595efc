package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// loopDisk is a filesystem on a loop device. The kernel frees the device with the mount.
type loopDisk struct {
	dir    string
	device string // major:minor
}

var mkfsOptions = map[string][]string{"xfs": {"-K"}, "ext4": {"-E", "nodiscard,lazy_journal_init=1"}}

// addDisk gives a host a disk for its chunks.
func (l *lab) addDisk(h *host) error {
	h.disk = &loopDisk{dir: l.path(h.name, "chunks")}
	image := h.disk.dir + ".img"
	err := l.runAll(nil, []string{"mkdir", "-p", h.disk.dir}, []string{"truncate", "-s", "16G", image},
		append([]string{"mkfs." + l.diskType, "-q", image}, mkfsOptions[l.diskType]...))
	if err != nil {
		return err
	}
	return l.mountDisk(h.disk)
}

func (l *lab) mountDisk(d *loopDisk) error {
	options := "loop"
	if l.diskType == "ext4" { // or it works in the background
		options += ",noinit_itable,no_prefetch_block_bitmaps"
	}
	if _, err := l.run(nil, "mount", "-o", options, d.dir+".img", d.dir); err != nil {
		return err
	}
	var stat unix.Stat_t
	err := unix.Stat(d.dir, &stat)
	d.device = fmt.Sprintf("%d:%d", unix.Major(stat.Dev), unix.Minor(stat.Dev))
	return err
}

// diskCounts are the requests that devices have completed.
type diskCounts struct{ reads, bytesRead, flushes float64 }

func (d *loopDisk) addCounts(to *diskCounts) error {
	text, err := os.ReadFile("/sys/dev/block/" + d.device + "/stat")
	if err != nil {
		return err
	}
	var fields [16]float64
	words := strings.NewReader(string(text))
	for i := range fields {
		if _, err := fmt.Fscan(words, &fields[i]); err != nil {
			return fmt.Errorf("statistics of device %s: %w", d.device, err)
		}
	}
	to.reads += fields[0]
	to.bytesRead += fields[2] * 512
	to.flushes += fields[15]
	return nil
}

// The names of replicas in all systems, and of those that are still being copied.
var (
	replicaName    = regexp.MustCompile(`^(chunk[-_]|file-)`)
	unfinishedName = regexp.MustCompile(`(\.\d+|_00000000\.mfs)$`)
)

// replicas lists the disk's replicas, and counts the finished ones.
func (d *loopDisk) replicas() (paths []string, finished int) {
	_ = filepath.WalkDir(d.dir, func(path string, entry fs.DirEntry, err error) error { // files may vanish
		if err == nil && replicaName.MatchString(entry.Name()) {
			paths = append(paths, path)
			if !unfinishedName.MatchString(path) {
				finished++
			}
		}
		return nil
	})
	return paths, finished
}

// evict drops the clean pages of files from the page cache.
func evict(paths []string) error {
	for _, path := range paths {
		f, err := os.Open(path)
		if err == nil {
			err = errors.Join(unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close())
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// throttle limits a disk's reads, and likewise its writes, for each second. Zero means no limit.
type throttle struct{ requests, bytes int }

// cgroup is the directory of the control group that holds all processes of a run.
type cgroup string

func newCgroup() (cgroup, error) {
	root := "/sys/fs/cgroup"
	if exists(root + "/blkio") {
		root += "/blkio"
	}
	dir, err := os.MkdirTemp(root, "bench-disks-")
	return cgroup(dir), err
}

func (g cgroup) set(file, value string) error {
	return os.WriteFile(filepath.Join(string(g), file), []byte(value), 0)
}

func (g cgroup) limit(d *loopDisk, t throttle) (err error) {
	unified := exists(string(g) + "/cgroup.controllers")
	for unit, n := range map[string]int{"iops": t.requests, "bps": t.bytes} {
		value := strconv.Itoa(n)
		if unified && n == 0 {
			value = "max"
		}
		for _, way := range []string{"read", "write"} {
			if unified {
				err = errors.Join(err, g.set("io.max", d.device+" "+way[:1]+unit+"="+value))
			} else {
				err = errors.Join(err, g.set("blkio.throttle."+way+"_"+unit+"_device", d.device+" "+value))
			}
		}
	}
	return err
}
