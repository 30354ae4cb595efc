package chunktest

import (
	"io"
	"io/fs"
	"strings"

	"github.com/distrifs/distrifs/internal/disk"
)

// TwoDisks has /b on a filesystem of its own, with its own space, faults and crashes.
type TwoDisks struct{ A, B *disk.Mem }

// NewTwoDisks returns empty disks of these sizes.
func NewTwoDisks(a, b uint64) TwoDisks {
	d := TwoDisks{disk.NewMem(), disk.NewMem()}
	d.A.SetCapacity(a)
	d.B.SetCapacity(b)
	_ = d.B.Mkdir("/b", disk.PrivateDir) // the mount point; nothing can fail yet
	_ = d.B.SyncDir("/")
	return d
}

func (d TwoDisks) of(name string) *disk.Mem {
	if name == "/b" || strings.HasPrefix(name, "/b/") {
		return d.B
	}
	return d.A
}

func (d TwoDisks) OpenFile(name string, flag int, perm fs.FileMode) (disk.File, error) {
	return d.of(name).OpenFile(name, flag, perm)
}
func (d TwoDisks) Mkdir(name string, perm fs.FileMode) error { return d.of(name).Mkdir(name, perm) }
func (d TwoDisks) MkdirAll(name string, perm fs.FileMode) error {
	return d.of(name).MkdirAll(name, perm)
}
func (d TwoDisks) Remove(name string) error                   { return d.of(name).Remove(name) }
func (d TwoDisks) Rename(from, to string) error               { return d.of(from).Rename(from, to) }
func (d TwoDisks) ReadDir(name string) ([]fs.DirEntry, error) { return d.of(name).ReadDir(name) }
func (d TwoDisks) Stat(name string) (fs.FileInfo, error)      { return d.of(name).Stat(name) }
func (d TwoDisks) SyncDir(name string) error                  { return d.of(name).SyncDir(name) }
func (d TwoDisks) Lock(name string) (io.Closer, error)        { return d.of(name).Lock(name) }
func (d TwoDisks) Usage(name string) (uint64, uint64, error)  { return d.of(name).Usage(name) }
