package datadir

import (
	"errors"
	"hash/fnv"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/distrifs/distrifs/internal/disk"
)

// An empty directory is a new disk, or the mount point of one that is absent. A server's other
// directories tell which: in a server that has had several, the file "siblings" lists them all. It is
// a wordfile with one word for each, in ascending order: the 64-bit FNV-1a hash of its absolute path.
// The file is replaced whole. If it is missing or damaged, it lists nothing.
const (
	siblingsName  = "siblings"
	siblingsMagic = "DFSSIBL1"
	maxSiblings   = 4096
)

// PathSet is a set of data directories.
type PathSet []uint64

// PathSetOf returns the set of the given directories.
func PathSetOf(paths ...string) (set PathSet) {
	for _, path := range paths {
		if absolute, err := filepath.Abs(path); err == nil {
			path = absolute
		}
		hash := fnv.New64a()
		hash.Write([]byte(path))
		set = append(set, hash.Sum64())
	}
	slices.Sort(set)
	return set
}

// Has reports whether the set contains a directory.
func (s PathSet) Has(path string) bool { return slices.Contains(s, PathSetOf(path)[0]) }

// Siblings returns the directories that the server had when it last used this one.
func (d *Dir) Siblings() PathSet {
	data, err := disk.ReadFile(d.fs, filepath.Join(d.path, siblingsName), disk.WordFileSize(siblingsMagic, maxSiblings))
	if err != nil {
		return nil
	}
	records, _ := disk.DecodeWords(siblingsMagic, 1, data) // none after an error
	return slices.Concat(records...)
}

// StoreSiblings durably records the server's directories, unless this one has failed.
func (d *Dir) StoreSiblings(all PathSet) {
	if d.Writable() != nil {
		return
	}
	if old := d.Siblings(); slices.Equal(old, all) || len(old) == 0 && len(all) == 1 {
		return
	}
	if err := disk.ReplaceFile(d.fs, filepath.Join(d.path, siblingsName), disk.EncodeWords(siblingsMagic, all...), disk.PrivateFile); err != nil {
		d.log.Warn("cannot record the other data directories", "error", err)
	}
}

// AllBare reports whether each of the paths is absent or an empty directory. A hung disk delays only
// the answer true.
func AllBare(paths []string) bool {
	results := make(chan bool, len(paths))
	for _, path := range paths {
		go func() {
			entries, err := os.ReadDir(path)
			inUse := slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() != lockName && e.Name() != "lost+found" })
			results <- !inUse && (err == nil || errors.Is(err, fs.ErrNotExist))
		}()
	}
	for range paths {
		if !<-results {
			return false
		}
	}
	return true
}
