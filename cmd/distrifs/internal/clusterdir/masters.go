//go:build linux

package clusterdir

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/proc"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/printable"
)

const (
	maxMasters    = 7
	maxMasterDirs = 1000 // of one local cluster, including those of removed masters
)

// Master is a member of a local cluster's group, whether or not it runs.
type Master struct {
	Index   int    `json:"index"` // names its directory and its log
	Address string `json:"address"`
	Joining bool   `json:"joining,omitempty"` // it has not been seen as a voter with its present directory
}

// MasterAddresses returns the addresses of all masters of the group.
func (f *File) MasterAddresses() (addresses []string) {
	for _, m := range f.Masters {
		addresses = append(addresses, m.Address)
	}
	return addresses
}

// OtherMasters returns the addresses of all masters but one, as a list.
func (f *File) OtherMasters(address string) string {
	return strings.Join(slices.DeleteFunc(f.MasterAddresses(), func(a string) bool { return a == address }), ",")
}

// Master returns the entry of a process, or nil if it is not a member of the group.
func (f *File) Master(p proc.Process) *Master {
	i := slices.IndexFunc(f.Masters, func(m Master) bool { return m.Index == p.Index })
	if p.Role != proc.RoleMaster || i < 0 {
		return nil
	}
	return &f.Masters[i]
}

// ChunkserverAddresses gives the chunkservers the ports after the first master's. They skip those
// of other masters, whose addresses cannot change.
func (f *File) ChunkserverAddresses() (addresses []string) {
	masters := f.MasterAddresses()
	for n := 1; len(addresses) < f.Settings.Chunkservers; n++ {
		if address := f.Settings.address(n); !slices.Contains(masters, address) {
			addresses = append(addresses, address)
		}
	}
	return addresses
}

// addMaster adds a master with a new directory, at the first port that the cluster does not use.
func (f *File) addMaster() {
	used, n := append(f.MasterAddresses(), f.ChunkserverAddresses()...), 0
	for slices.Contains(used, f.Settings.address(n)) {
		n++
	}
	f.Masters = append(f.Masters, Master{Index: f.MasterDirs, Address: f.Settings.address(n), Joining: true})
	f.MasterDirs++
}

// RecoverMasters fills in the masters of a file that a distrifs without groups wrote. Such a
// program drops the list, so the logs tell how many there are.
func (f *File) RecoverMasters(dir string) {
	if len(f.Masters) > 0 || f.Settings.Check() != nil {
		return
	}
	for f.MasterDirs = 0; f.MasterDirs == 0 || f.MasterDirs < maxMasters && Exists(LogPath(dir, proc.RoleMaster, f.MasterDirs)); {
		f.addMaster()
		f.Masters[len(f.Masters)-1].Joining = false
	}
}

// SetMasters grows the group to wanted masters, and moves a single master from oldPort to the port
// in f.Settings.
func (f *File) SetMasters(dir string, wanted, oldPort int) error {
	// A smaller count takes back additions that failed before they got a directory.
	for n := len(f.Masters) - 1; n >= max(wanted, 1) && f.Masters[n].Joining && !HasMetadata(MasterDir(dir, f.Masters[n].Index)); n-- {
		f.Masters = f.Masters[:n]
	}
	switch {
	case wanted < 1 || wanted > maxMasters:
		return cli.Usagef("--masters %d: must be between 1 and %d", wanted, maxMasters)
	case wanted < len(f.Masters):
		return fmt.Errorf("--masters %d: the existing cluster in %s has %d; omit the flag, and shrink the group with 'distrifs masters remove'", wanted, dir, len(f.Masters))
	case f.MasterDirs > 1 && f.Settings.Port != oldPort:
		return fmt.Errorf("--port %d: the masters of the existing cluster in %s know each other by address; omit the flag to keep port %d", f.Settings.Port, dir, oldPort)
	case f.Settings.Port+f.Settings.Chunkservers+wanted-1 > 65535:
		return cli.Usagef("--port %d: must be between 1 and %d", f.Settings.Port, 65536-f.Settings.Chunkservers-wanted)
	case f.MasterDirs+wanted-len(f.Masters) > maxMasterDirs:
		return fmt.Errorf("--masters %d: the cluster in %s has used up its %d master directories", wanted, dir, maxMasterDirs)
	}
	if f.MasterDirs == 1 && len(f.Masters) == 1 {
		f.Masters[0].Address = f.Settings.address(0)
	}
	for len(f.Masters) < wanted {
		if next := MasterDir(dir, f.MasterDirs); f.MasterDirs > 0 && HasMetadata(next) {
			return fmt.Errorf("%s already exists and a new master would take it over; move it", next)
		}
		f.addMaster()
	}
	return f.checkMetadata(dir)
}

// HasRun reports whether any master of the cluster in dir has metadata.
func (f *File) HasRun(dir string) bool {
	return slices.ContainsFunc(f.Masters, func(m Master) bool { return HasMetadata(MasterDir(dir, m.Index)) })
}

// checkMetadata refuses to found a new cluster beside the chunkservers of an earlier one.
func (f *File) checkMetadata(dir string) error {
	if f.HasRun(dir) {
		return nil
	}
	for n := range f.Settings.Chunkservers {
		if Exists(filepath.Join(ChunkserverDir(dir, n), "superblock")) {
			lost := MasterDir(dir, f.Masters[0].Index)
			return fmt.Errorf("%s is missing or empty, and no other master has the cluster's metadata; put it back, run 'distrifs restore BACKUP --dir %s', or start a new cluster in another --dir",
				lost, printable.Word(lost))
		}
	}
	return nil
}

// JoinArgs returns the flags with which a master finds its group, given the state of the
// directories now. It marks a master whose directory is empty as joining.
func (f *File) JoinArgs(dir string, m *Master) ([]string, error) {
	if err := f.checkMetadata(dir); err != nil {
		return nil, err
	}
	empty := !HasMetadata(MasterDir(dir, m.Index))
	m.Joining = m.Joining || empty
	founder := m == &f.Masters[0] && !slices.ContainsFunc(f.Masters[1:], func(other Master) bool {
		return (empty || !other.Joining) && HasMetadata(MasterDir(dir, other.Index))
	})
	if founder || !m.Joining {
		return nil, nil
	}
	return []string{"--join", f.OtherMasters(m.Address)}, nil
}

// DefaultMasters returns the default of --master. If the default local cluster runs on the default
// port, that is all its masters, so that commands work while the first is down.
func DefaultMasters() string {
	dir, err := FindDefault()
	if err != nil {
		return DefaultMaster
	}
	return mastersOnDefaultPort(dir)
}

func mastersOnDefaultPort(dir string) string {
	if info, err := os.Stat(FilePath(dir)); err != nil || !info.Mode().IsRegular() {
		return DefaultMaster
	}
	file, err := Read(dir)
	if err != nil || file.Settings.Port != DefaultPort || len(file.Processes) == 0 || len(file.Masters) == 0 {
		return DefaultMaster
	}
	return strings.Join(file.MasterAddresses(), ",")
}

// checkMasters rejects a list that 'distrifs up' cannot have written.
func (f *File) checkMasters() error {
	if len(f.Masters) > maxMasters || f.MasterDirs < 0 || f.MasterDirs > maxMasterDirs {
		return errors.New("invalid number of masters")
	}
	for i, m := range f.Masters {
		address, err := netip.ParseAddrPort(m.Address)
		repeated := slices.ContainsFunc(f.Masters[:i], func(o Master) bool { return o.Index == m.Index || o.Address == m.Address })
		if err != nil || !address.Addr().IsLoopback() || m.Index < 0 || m.Index >= f.MasterDirs || repeated {
			return fmt.Errorf("invalid master %d at %q", m.Index, m.Address)
		}
	}
	return nil
}
