//go:build linux

package clusterdir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/login"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/internal/storedbackup"
)

// The names of the files that a cluster creates. Its directory may hold the user's files as well.
var (
	topFiles    = regexp.MustCompile(`^(lock|cluster\.json\.tmp)$`)
	logFiles    = regexp.MustCompile(`^(supervisor|master-\d+|mount-0|chunkserver-\d+)\.log(\.1)?$`)
	masterFiles = regexp.MustCompile(`^(lock|incoming|audit\.log(\.1)?|(epochs|member|renumbered|restoring|master-\d{20}\.log|checkpoint-\d{20})(\.[a-z]+)?)$`)
	storeFiles  = regexp.MustCompile(`^((lock|index|boot|origin|scrub|position|starts|restored|probe|unverified|decommissioned|siblings|damage)(\.tmp)?|superblock\.tmp)$`)
	chunkDirs   = regexp.MustCompile(`^([0-9a-f]{2}|quarantine)$`)
	chunkFiles  = regexp.MustCompile(`^chunk-[0-9a-f-]{36}(\.\d+|\.version-\d+|\.inode-\d+\.index-\d+\.version-\d+\.bytes-\d+)?$`)
	backupFiles = regexp.MustCompile(`^(distrifs-[-0-9a-f]{36}-r\d+-[-\w]+\.backup|incoming\.tmp|revocations(\.tmp)?)$`)
)

// RefuseNameClash keeps a new cluster from taking over a user's file that has the name of one of
// its own: the cluster would write to it, and a purge would remove it.
func RefuseNameClash(dir string) error {
	segments, _ := fs.Glob(os.DirFS(dir), "master/master-*.log") // the pattern is valid
	if _, err := os.Lstat(FilePath(dir)); err == nil || len(segments) > 0 {
		return nil
	}
	for sub, names := range map[string]*regexp.Regexp{".": topFiles, "log": logFiles, "master": masterFiles, "credentials": credentialFiles} {
		paths, err := matchingFiles(filepath.Join(dir, sub), names)
		if err != nil {
			return err
		}
		for _, path := range paths {
			if info, err := os.Stat(path); err == nil && info.Size() > 0 {
				return fmt.Errorf("%s already exists and a new cluster would overwrite it; move it or choose another --dir", path)
			}
		}
	}
	return nil
}

// Purge removes what `distrifs up` and the servers put into dir, and the directories that
// this leaves empty. It never goes through a mount, nor through a symlink within dir.
func Purge(dir string, file *File) error {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return err
	}
	if err := refuseMounts(dir); err != nil {
		return err
	}
	var masters, stores []string
	for n := range max(file.MasterDirs, 1) {
		masters = append(masters, MasterDir(dir, n))
	}
	for n := range min(file.Settings.Chunkservers, MaxChunkservers) {
		if store := ChunkserverDir(dir, n); isRealDir(store) && Exists(filepath.Join(store, "superblock")) {
			stores = append(stores, store)
		}
	}
	for _, server := range append(masters, stores...) {
		if name := filepath.Join(server, "lock"); isRealDir(server) && Exists(name) {
			lock, err := disk.OS.Lock(name) // fails for a server that was started by hand
			if err != nil {
				return err
			}
			defer lock.Close()
		}
	}
	for _, store := range stores {
		err = errors.Join(err, EraseStore(store), removeIfEmpty(store))
	}
	for _, master := range masters {
		if isRealDir(master) {
			err = errors.Join(err, removeMatching(login.CredentialsDir(master), credentialFiles), removeMatching(master, masterFiles))
		}
	}
	err = errors.Join(err, removeCredentials(dir, file))
	err = errors.Join(err, removeMatching(filepath.Join(dir, "log"), logFiles), removeMatching(dir, topFiles))
	if err != nil {
		return err
	}
	// cluster.json goes last, so that an interrupted purge can be repeated.
	if err := os.Remove(FilePath(dir)); err != nil {
		return err
	}
	return removeIfEmpty(dir)
}

func refuseMounts(dir string) error {
	table, err := mounts.Read()
	if err != nil {
		return err
	}
	inside := table.Below(dir)
	if own, ok := table.At(dir); ok {
		inside = append(mounts.Table{own}, inside...)
	}
	if len(inside) > 0 {
		return fmt.Errorf("purge %s: %s is a mount point; unmount it first", dir, inside[0].Path)
	}
	return nil
}

// HasChunks reports whether a data directory may hold a replica.
func HasChunks(dir string) bool {
	entries, err := os.ReadDir(dir)
	return err != nil || slices.ContainsFunc(entries, func(entry fs.DirEntry) bool {
		if !chunkDirs.MatchString(entry.Name()) {
			return false
		}
		paths, err := matchingFiles(filepath.Join(dir, entry.Name()), chunkFiles)
		return err != nil || len(paths) > 0
	})
}

// EraseMaster removes a master's files from dir, except for its credentials.
func EraseMaster(dir string) error { return removeFiles(dir, masterFiles) }

// EraseStore removes a chunkserver's files from dir; the superblock, by which it is recognized, last.
func EraseStore(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		if chunkDirs.MatchString(entry.Name()) {
			err = errors.Join(err, removeMatching(filepath.Join(dir, entry.Name()), chunkFiles))
		}
	}
	if err := errors.Join(err, removeMatching(filepath.Join(dir, storedbackup.Dir), backupFiles), removeFiles(dir, storeFiles)); err != nil {
		return err
	}
	return os.Remove(filepath.Join(dir, "superblock"))
}

// removeMatching removes the files of dir that match, and dir if it is empty then.
func removeMatching(dir string, names *regexp.Regexp) error {
	if !isRealDir(dir) {
		return nil
	}
	return errors.Join(removeFiles(dir, names), removeIfEmpty(dir))
}

func removeFiles(dir string, names *regexp.Regexp) error {
	paths, err := matchingFiles(dir, names)
	for _, path := range paths {
		err = errors.Join(err, os.Remove(path))
	}
	return err
}

func matchingFiles(dir string, names *regexp.Regexp) (paths []string, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, entry := range entries {
		if !entry.IsDir() && names.MatchString(entry.Name()) {
			paths = append(paths, filepath.Join(dir, entry.Name()))
		}
	}
	return paths, err
}

func removeIfEmpty(dir string) error {
	if err := syscall.Rmdir(dir); err != nil && err != syscall.ENOTEMPTY && err != syscall.EBUSY {
		return &fs.PathError{Op: "remove", Path: dir, Err: err}
	}
	return nil
}

// credentialFiles are the names of credentials and of their temporary files.
var credentialFiles = regexp.MustCompile(`^((admin|master|chunkserver)\.pem|\.new-\d+|\.joining-[a-z]+)$`)

// removeCredentials deletes the credentials of the administrator and the chunkservers. Those of
// the masters are in the masters' directories.
func removeCredentials(dir string, file *File) (err error) {
	if !isRealDir(login.CredentialsDir(dir)) {
		return nil
	}
	for n := range min(file.Settings.Chunkservers, MaxChunkservers) {
		err = errors.Join(err, removeMatching(ChunkserverCredentials(dir, n), credentialFiles))
	}
	return errors.Join(err, removeMatching(login.CredentialsDir(dir), credentialFiles))
}

// RemoveUnused removes the lock and the supervisor's log after a refused start, unless dir holds a
// cluster. The caller holds the lock.
func RemoveUnused(dir string) {
	if _, err := os.Lstat(FilePath(dir)); !errors.Is(err, fs.ErrNotExist) {
		return
	}
	for _, name := range []string{"lock", "log/supervisor.log"} {
		_ = syscall.Unlink(filepath.Join(dir, name))
	}
	_ = removeIfEmpty(filepath.Join(dir, "log"))
	_ = removeIfEmpty(dir)
}
