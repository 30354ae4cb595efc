//go:build linux

package hardware

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/proto/pb"
)

// maxSteps bounds the search. It could go in circles, because the path of a loop device's file may
// be from another mount namespace.
const maxSteps = 64

// Of describes a directory that has the given st_dev. It returns nil for 0, which simulated disks
// have.
func Of(dir string, device uint64) *pb.Hardware {
	machine, _ := boottime.BootID()
	if device == 0 || machine == "" {
		return nil
	}
	if absolute, err := filepath.Abs(dir); err == nil {
		dir = absolute
	}
	table, _ := mounts.Read() // without it, the device number is all that is known
	found := find("/sys", table, resolved(dir), fmt.Sprintf("%d:%d", unix.Major(device), unix.Minor(device)))
	found.Machine = machine
	return found
}

func resolved(path string) string {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		return target
	}
	return path
}

type search struct {
	sysfs string
	table mounts.Table
	steps int
	found *pb.Hardware
}

func find(sysfs string, table mounts.Table, dir, device string) *pb.Hardware {
	s := &search{sysfs: sysfs, table: table, found: &pb.Hardware{}}
	m, ok := table.Of(device)
	if !ok { // a btrfs subvolume has a number of its own
		m = table.Containing(dir)
	}
	if m.Device == "" {
		m.Device = device
	}
	s.filesystem(m)
	slices.Sort(s.found.Devices)
	s.found.Devices = slices.Compact(s.found.Devices)
	return s.found
}

func (s *search) add(name string) { s.found.Devices = append(s.found.Devices, name) }

func (s *search) filesystem(m mounts.Mount) {
	switch {
	case slices.Contains([]string{"tmpfs", "ramfs", "devtmpfs", "rootfs"}, m.Type):
		s.found.Volatile = true
	case m.Type == "zfs":
		pool, _, _ := strings.Cut(m.Source, "/")
		s.add("ZFS pool " + pool)
	case s.block(filepath.Join(s.sysfs, "dev/block", m.Device)):
	case strings.HasPrefix(m.Source, "/dev/") && s.block(filepath.Join(s.sysfs, "class/block", filepath.Base(resolved(m.Source)))):
	default:
		s.add("device " + m.Device)
	}
}

// block adds the disks of the block device that a link in sysfs leads to, if there is one.
func (s *search) block(link string) bool {
	dir, err := filepath.EvalSymlinks(link)
	if s.steps++; err != nil || s.steps > maxSteps {
		return false
	}
	if _, err := os.Stat(filepath.Join(dir, "partition")); err == nil {
		dir = filepath.Dir(dir)
	}
	name := filepath.Base(dir)
	file, _ := os.ReadFile(filepath.Join(dir, "loop/backing_file"))
	backing := s.table.Containing(strings.TrimSpace(string(file)))
	lower, _ := os.ReadDir(filepath.Join(dir, "slaves"))
	switch {
	case strings.HasPrefix(name, "zram"), strings.HasPrefix(name, "ram"):
		s.found.Volatile = true
	case len(file) > 0 && backing.Device != "":
		s.filesystem(backing)
	case len(lower) > 0 && !strings.HasPrefix(name, "md"):
		for _, entry := range lower {
			s.block(filepath.Join(dir, "slaves", entry.Name()))
		}
	default:
		s.add(name)
	}
	return true
}
