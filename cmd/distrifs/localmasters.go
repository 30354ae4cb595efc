//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/cmd/internal/cli"
)

const (
	maxMasters    = 7
	maxMasterDirs = 1000 // of one local cluster, including those of removed masters
)

// localMaster is a member of a local cluster's group, whether or not it runs.
type localMaster struct {
	Index   int    `json:"index"` // names its directory and its log
	Address string `json:"address"`
	Joining bool   `json:"joining,omitempty"` // it has not been seen as a voter with its present directory
}

func masterDir(dir string, index int) string {
	if index == 0 {
		return filepath.Join(dir, "master")
	}
	return filepath.Join(dir, fmt.Sprintf("master-%d", index))
}

// hasMetadata reports whether a master has used the directory. One that cannot be read counts as
// used, and is left to the master to explain.
func hasMetadata(dir string) bool {
	paths, err := matchingFiles(dir, masterFiles)
	return err != nil || slices.ContainsFunc(paths, func(path string) bool {
		name := filepath.Base(path)
		return name != "lock" && !strings.HasPrefix(name, "audit.log")
	})
}

func (f *clusterFile) masterAddresses() (addresses []string) {
	for _, m := range f.Masters {
		addresses = append(addresses, m.Address)
	}
	return addresses
}

// otherMasters returns the addresses of all masters but one, as a list.
func (f *clusterFile) otherMasters(address string) string {
	return strings.Join(slices.DeleteFunc(f.masterAddresses(), func(a string) bool { return a == address }), ",")
}

// master returns the entry of a process, or nil if it is not a member of the group.
func (f *clusterFile) master(p process) *localMaster {
	i := slices.IndexFunc(f.Masters, func(m localMaster) bool { return m.Index == p.Index })
	if p.Role != roleMaster || i < 0 {
		return nil
	}
	return &f.Masters[i]
}

// chunkserverAddresses gives the chunkservers the ports after the first master's. They skip those
// of other masters, whose addresses cannot change.
func (f *clusterFile) chunkserverAddresses() (addresses []string) {
	masters := f.masterAddresses()
	for n := 1; len(addresses) < f.Settings.Chunkservers; n++ {
		if address := f.Settings.address(n); !slices.Contains(masters, address) {
			addresses = append(addresses, address)
		}
	}
	return addresses
}

// addMaster adds a master with a new directory, at the first port that the cluster does not use.
func (f *clusterFile) addMaster() {
	used, n := append(f.masterAddresses(), f.chunkserverAddresses()...), 0
	for slices.Contains(used, f.Settings.address(n)) {
		n++
	}
	f.Masters = append(f.Masters, localMaster{Index: f.MasterDirs, Address: f.Settings.address(n), Joining: true})
	f.MasterDirs++
}

// recoverMasters fills in the masters of a file that a distrifs without groups wrote. Such a
// program drops the list, so the logs tell how many there are.
func (f *clusterFile) recoverMasters(dir string) {
	if len(f.Masters) > 0 || f.Settings.check() != nil {
		return
	}
	for f.MasterDirs = 0; f.MasterDirs == 0 || f.MasterDirs < maxMasters && exists(logPath(dir, roleMaster, f.MasterDirs)); {
		f.addMaster()
		f.Masters[len(f.Masters)-1].Joining = false
	}
}

// settleMasters applies --masters and --port to the group. f.Settings are the new settings.
func (o *upOptions) settleMasters(f *clusterFile, oldPort int) error {
	wanted := max(len(f.Masters), 1)
	if o.flags.Changed("masters") {
		wanted = o.masters
	}
	// A smaller count takes back additions that failed before they got a directory.
	for n := len(f.Masters) - 1; n >= max(wanted, 1) && f.Masters[n].Joining && !hasMetadata(masterDir(o.dir, f.Masters[n].Index)); n-- {
		f.Masters = f.Masters[:n]
	}
	switch {
	case wanted < 1 || wanted > maxMasters:
		return cli.Usagef("--masters %d: must be between 1 and %d", wanted, maxMasters)
	case wanted < len(f.Masters):
		return fmt.Errorf("--masters %d: the existing cluster in %s has %d; omit the flag, and shrink the group with 'distrifs masters remove'", wanted, o.dir, len(f.Masters))
	case f.MasterDirs > 1 && f.Settings.Port != oldPort:
		return fmt.Errorf("--port %d: the masters of the existing cluster in %s know each other by address; omit the flag to keep port %d", f.Settings.Port, o.dir, oldPort)
	case f.Settings.Port+f.Settings.Chunkservers+wanted-1 > 65535:
		return cli.Usagef("--port %d: must be between 1 and %d", f.Settings.Port, 65536-f.Settings.Chunkservers-wanted)
	case f.MasterDirs+wanted-len(f.Masters) > maxMasterDirs:
		return fmt.Errorf("--masters %d: the cluster in %s has used up its %d master directories", wanted, o.dir, maxMasterDirs)
	}
	if f.MasterDirs == 1 && len(f.Masters) == 1 {
		f.Masters[0].Address = f.Settings.address(0)
	}
	for len(f.Masters) < wanted {
		if dir := masterDir(o.dir, f.MasterDirs); f.MasterDirs > 0 && hasMetadata(dir) {
			return fmt.Errorf("%s already exists and a new master would take it over; move it", dir)
		}
		f.addMaster()
	}
	return f.checkMetadata(o.dir)
}

// checkMetadata refuses to found a new cluster beside the chunkservers of an earlier one.
func (f *clusterFile) checkMetadata(dir string) error {
	if slices.ContainsFunc(f.Masters, func(m localMaster) bool { return hasMetadata(masterDir(dir, m.Index)) }) {
		return nil
	}
	for n := range f.Settings.Chunkservers {
		if exists(filepath.Join(chunkserverDir(dir, n), "superblock")) {
			lost := masterDir(dir, f.Masters[0].Index)
			return fmt.Errorf("%s is missing or empty, and no other master has the cluster's metadata; run 'distrifs restore BACKUP --dir %s', or delete the cluster with 'distrifs down --dir %s --purge'", lost, lost, dir)
		}
	}
	return nil
}

// joinArgs returns the flags with which a master finds its group, given the state of the
// directories now. It marks a master whose directory is empty as joining.
func (f *clusterFile) joinArgs(dir string, m *localMaster) ([]string, error) {
	if err := f.checkMetadata(dir); err != nil {
		return nil, err
	}
	empty := !hasMetadata(masterDir(dir, m.Index))
	m.Joining = m.Joining || empty
	founder := m == &f.Masters[0] && !slices.ContainsFunc(f.Masters[1:], func(other localMaster) bool {
		return (empty || !other.Joining) && hasMetadata(masterDir(dir, other.Index))
	})
	if founder || !m.Joining {
		return nil, nil
	}
	return []string{"--join", f.otherMasters(m.Address)}, nil
}

// isRemoved reports whether the other masters have a leader and do not count address as a member.
// It tries until one of the two is known or ctx ends.
func isRemoved(ctx context.Context, others, address string) (removed bool) {
	conn, err := dialMasters(ctx, others)
	if err != nil {
		return false
	}
	defer conn.Close()
	_ = poll(ctx, func(ctx context.Context) error { // in doubt it is a member
		group, err := conn.List(ctx)
		if err == nil && group.NoLeader != "" {
			err = errors.New(group.NoLeader)
		}
		removed = err == nil && findMaster(group.Masters, address) == nil
		return err
	})
	return removed
}

// defaultMasters returns the default of --master. If the default local cluster runs on the default
// port, that is all its masters, so that commands work while the first is down.
func defaultMasters() string { return mastersOnDefaultPort(defaultDir) }

func mastersOnDefaultPort(dir string) string {
	if info, err := os.Stat(clusterFilePath(dir)); err != nil || !info.Mode().IsRegular() {
		return defaultMaster
	}
	file, err := readClusterFile(dir)
	if err != nil || file.Settings.Port != defaultPort || len(file.Processes) == 0 || len(file.Masters) == 0 {
		return defaultMaster
	}
	return strings.Join(file.masterAddresses(), ",")
}

// checkMasters rejects a list that 'distrifs up' cannot have written.
func (f *clusterFile) checkMasters() error {
	if len(f.Masters) > maxMasters || f.MasterDirs < 0 || f.MasterDirs > maxMasterDirs {
		return errors.New("invalid number of masters")
	}
	for i, m := range f.Masters {
		address, err := netip.ParseAddrPort(m.Address)
		repeated := slices.ContainsFunc(f.Masters[:i], func(o localMaster) bool { return o.Index == m.Index || o.Address == m.Address })
		if err != nil || !address.Addr().IsLoopback() || m.Index < 0 || m.Index >= f.MasterDirs || repeated {
			return fmt.Errorf("invalid master %d at %q", m.Index, m.Address)
		}
	}
	return nil
}
