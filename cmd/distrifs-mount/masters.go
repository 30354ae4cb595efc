package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/keeper"
	"github.com/distrifs/distrifs/internal/ownmount"
)

// maxCachedMounts bounds the files that temporary mount points leave behind.
const maxCachedMounts = 1024

// cacheMasters lets the next mount at this place find masters that its source does not name.
func (w *worker) cacheMasters() {
	file := cli.MountMastersFile(w.plan.mountpoint)
	hidden := ownmount.Contains(file) || w.role == keeper.First && ownmount.Points{realPath(w.plan.mountpoint)}.Contains(file)
	if !hidden && unix.Access(cli.MountCacheDir, unix.W_OK) == nil {
		keepRecent(file, maxCachedMounts)
		w.mount.Client.CacheMasters(file)
	}
}

// keepRecent marks a file as used, and removes the least recently used ones beside it. It is only a
// cache, so errors do not matter.
func keepRecent(file string, limit int) {
	_ = os.Chtimes(file, time.Time{}, time.Now())
	dir := filepath.Dir(file)
	entries, _ := os.ReadDir(dir)
	if len(entries) <= limit {
		return
	}
	var files []fs.FileInfo
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil {
			files = append(files, info)
		}
	}
	slices.SortFunc(files, func(a, b fs.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	for _, old := range files[min(limit, len(files)):] {
		_ = os.Remove(filepath.Join(dir, old.Name()))
	}
}
