package datadir

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/chunkdir"
	"github.com/distrifs/distrifs/proto"
)

// QuarantinePath returns where a chunk's file goes in quarantine. suffix makes the name unique.
func (d *Dir) QuarantinePath(file string, suffix uint64) string {
	return filepath.Join(d.path, quarantineDir, fmt.Sprintf("%s.%d", filepath.Base(file), suffix))
}

// PreservedPath returns where a copy of the bytes of a chunk's file goes in quarantine. suffix is
// not a number, so that no restore reinstates it.
func (d *Dir) PreservedPath(file, suffix string) string {
	return filepath.Join(d.path, quarantineDir, filepath.Base(file)+"."+suffix)
}

// MoveToQuarantine durably gives a chunk's file its PreservedPath.
func (d *Dir) MoveToQuarantine(file, suffix string) error {
	to := d.PreservedPath(file, suffix)
	if err := d.fs.Rename(file, to); err != nil {
		return err
	}
	d.quarantined.Add(1)
	return d.fs.SyncDir(filepath.Dir(to))
}

// ParseQuarantined is the inverse of QuarantinePath.
func ParseQuarantined(cluster proto.ClusterID, path string) (id proto.ChunkID, suffix uint64, ok bool) {
	text, digits, _ := strings.Cut(strings.TrimPrefix(filepath.Base(path), chunkdir.ChunkPrefix), ".")
	name, _ := uuid.Parse(text)
	suffix, err := strconv.ParseUint(digits, 10, 64)
	id, ours := cluster.ChunkOf(name)
	return id, suffix, err == nil && ours
}

// SyncQuarantine makes all moves into and out of quarantine durable.
func (d *Dir) SyncQuarantine() error {
	if d.Writable() != nil {
		return nil
	}
	err := d.fs.SyncDir(filepath.Join(d.path, quarantineDir))
	for b := 0; b < chunkdir.Subdirs && err == nil; b++ {
		err = d.fs.SyncDir(d.SubdirPath(b))
	}
	if err != nil {
		return d.Failed("quarantine", d.path, err)
	}
	if n := d.CountQuarantined(); n > 0 {
		d.log.Warn("replicas that the restored master does not expect are in quarantine", "files", n)
	}
	return nil
}

// ListQuarantined returns the paths of the chunk files in quarantine.
func (d *Dir) ListQuarantined() (paths []string, err error) {
	dir := filepath.Join(d.path, quarantineDir)
	entries, err := d.fs.ReadDir(dir)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), "chunk-") && e.Type().IsRegular() {
			paths = append(paths, filepath.Join(dir, e.Name()))
		}
	}
	return paths, err
}

// CountQuarantined counts the files in quarantine, and keeps the number for Status.
func (d *Dir) CountQuarantined() int {
	paths, _ := d.ListQuarantined() // the probe finds bad disks
	d.quarantined.Store(uint64(len(paths)))
	return len(paths)
}

// DeleteQuarantined empties the quarantine, unless the directory is out of service.
func (d *Dir) DeleteQuarantined(ctx context.Context) error {
	if err := d.Writable(); err != nil {
		if d.quarantined.Load() > 0 {
			return err
		}
		return nil
	}
	paths, err := d.ListQuarantined()
	for i := 0; i < len(paths) && err == nil; i++ {
		if err = ctx.Err(); err == nil {
			err = d.Remove(paths[i])
		}
	}
	err = errors.Join(err, d.fs.SyncDir(filepath.Join(d.path, quarantineDir)))
	d.log.Warn("deleted quarantined replicas at an operator's request", "files", len(paths)-d.CountQuarantined())
	return err
}
