//go:build !linux

package diskcache

import "github.com/distrifs/distrifs/internal/disk"

func inodesOf(disk.FS, string) (total, free uint64) { return 0, 0 }
