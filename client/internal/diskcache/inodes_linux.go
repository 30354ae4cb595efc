package diskcache

import "github.com/distrifs/distrifs/internal/disk"

// inodesOf returns zeros if the numbers are unknown or unlimited.
func inodesOf(fsys disk.FS, dir string) (total, free uint64) {
	info, _ := disk.Describe(fsys, dir)
	return info.Inodes, info.FreeInodes
}
