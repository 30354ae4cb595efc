//go:build linux

package clusterdir

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// FormerDir was the default directory up to 0.5.0. A reboot may empty it.
const FormerDir = "/tmp/distrifs"

// DefaultDir returns the directory for this user's cluster if no other is named.
func DefaultDir() (string, error) {
	if os.Geteuid() == 0 {
		return "/var/lib/distrifs/local", nil
	}
	if data := os.Getenv("XDG_DATA_HOME"); filepath.IsAbs(data) { // the specification ignores others
		return filepath.Join(data, "distrifs/local"), nil
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return "", fmt.Errorf("%w; name the cluster's directory with --dir", err)
	}
	return filepath.Abs(filepath.Join(home, ".local/share/distrifs/local"))
}

// FindDefault returns DefaultDir, or FormerDir if only that holds a cluster of this user.
func FindDefault() (string, error) {
	dir, err := DefaultDir()
	if (err != nil || !Exists(FilePath(dir))) && belongsToUser(FormerDir) && IsOwn(FormerDir) { // anybody can create it
		return FormerDir, nil
	}
	return dir, err
}

// IsOwn reports whether dir holds a cluster that this user has started.
func IsOwn(dir string) bool {
	info, err := os.Lstat(FilePath(dir))
	return err == nil && info.Mode().IsRegular() && belongsToUser(FilePath(dir))
}

func belongsToUser(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.Sys().(*syscall.Stat_t).Uid == uint32(os.Geteuid())
}
