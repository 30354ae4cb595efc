//go:build linux

package disk

import (
	"io/fs"

	"golang.org/x/sys/unix"
)

// FSInfo describes the filesystem of a directory beyond its bytes. Zero values mean unknown.
type FSInfo struct {
	Inodes     uint64 // 0 also where there is no fixed number, as on btrfs
	FreeInodes uint64
	Device     uint64
}

// Describe returns the FSInfo of a directory, if fsys has a Describe method.
func Describe(fsys FS, dir string) (FSInfo, error) {
	if d, ok := fsys.(interface{ Describe(string) (FSInfo, error) }); ok {
		return d.Describe(dir)
	}
	return FSInfo{}, nil
}

func (osFS) Describe(dir string) (FSInfo, error) {
	var usage unix.Statfs_t
	var st unix.Stat_t
	err := retry(func() error { return unix.Statfs(dir, &usage) })
	if err == nil {
		err = retry(func() error { return unix.Stat(dir, &st) })
	}
	if err != nil {
		return FSInfo{}, &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}
	return fsInfo(&usage, &st), nil
}

func (p *pinnedFS) Describe(dir string) (FSInfo, error) {
	var st unix.Stat_t
	usage, err := p.statfs(dir)
	if err == nil {
		err = p.at("stat", dir, func(fd int, _ string) error { return unix.Fstat(fd, &st) })
	}
	return fsInfo(&usage, &st), err
}

func fsInfo(usage *unix.Statfs_t, st *unix.Stat_t) FSInfo {
	info := FSInfo{Device: uint64(st.Dev)}
	if usage.Ffree <= usage.Files { // some filesystems report -1 for "unlimited"
		info.Inodes, info.FreeInodes = usage.Files, usage.Ffree
	}
	return info
}
