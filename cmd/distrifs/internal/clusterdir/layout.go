//go:build linux

package clusterdir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/login"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto"
)

// FilePath returns the path of cluster.json.
func FilePath(dir string) string { return filepath.Join(dir, "cluster.json") }

// LogPath returns the path of a process's log.
func LogPath(dir, role string, index int) string {
	return filepath.Join(dir, "log", fmt.Sprintf("%s-%d.log", role, index))
}

// MasterDir returns a master's directory.
func MasterDir(dir string, index int) string {
	if index == 0 {
		return filepath.Join(dir, "master")
	}
	return filepath.Join(dir, fmt.Sprintf("master-%d", index))
}

// ChunkserverDir returns a chunkserver's data directory.
func ChunkserverDir(dir string, n int) string {
	return filepath.Join(dir, fmt.Sprintf("chunkserver-%d", n))
}

// ChunkserverCredentials returns the directory of a chunkserver's credentials. It is outside the
// data directory, which must be empty at first.
func ChunkserverCredentials(dir string, n int) string {
	return ChunkserverDir(login.CredentialsDir(dir), n)
}

// HasMetadata reports whether a master has used the directory. One that cannot be read counts as
// used, and is left to the master to explain.
func HasMetadata(dir string) bool {
	paths, err := matchingFiles(dir, masterFiles)
	return err != nil || slices.ContainsFunc(paths, func(path string) bool {
		name := filepath.Base(path)
		return name != "lock" && !strings.HasPrefix(name, "audit.log")
	})
}

// Lock makes this process the only one that starts or stops the cluster.
func Lock(dir string) (lock interface{ Close() error }, err error) {
	lock, err = disk.OS.Lock(filepath.Join(dir, "lock"))
	if !errors.Is(err, proto.InUse) {
		return lock, err
	}
	if file, readErr := Read(dir); readErr == nil && file.Supervisor != nil {
		return nil, fmt.Errorf("%s: cluster is already up (supervisor pid %d); stop it with 'distrifs down --dir %s' or choose another --dir",
			dir, file.Supervisor.Pid, printable.Word(dir))
	}
	return nil, err
}

// Exists reports whether path exists, without following a symlink.
func Exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

func isRealDir(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.IsDir()
}
