package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/superblock"
	"github.com/distrifs/distrifs/proto"
)

// A full copy-on-write filesystem refuses overwrites too, and sometimes renames and unlinks. A
// chunkserver starts there anyway, to serve reads and to delete what the master frees. Changes to
// the superblock stay in memory and the directory takes no data until they are saved. If no
// directory can save the new incarnation, the server registers under its previous one meanwhile.

// Saved returns an error while the superblock on disk is out of date.
func (d *Dir) Saved() error {
	if d.readOnly {
		return d.Writable()
	}
	if d.unsaved.Load() {
		return proto.E(proto.NoSpace, "write to", d.path, "no space to update the superblock; delete files")
	}
	return nil
}

// Superblock returns the current superblock. It is zero until the directory is formatted.
func (d *Dir) Superblock() superblock.Superblock {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.sb
}

// SavedIncarnation returns the incarnation in the superblock on disk.
func (d *Dir) SavedIncarnation() uint64 { return d.stored.Load().Incarnation }

// CompactLimit returns the most blocks that the superblock on disk permits in a compact file.
func (d *Dir) CompactLimit() chunkfile.Compact {
	switch sb := d.stored.Load(); {
	case sb.CopyFlags:
		return chunkfile.MaxCompactBlocks
	case sb.Compact:
		return 1
	}
	return 0
}

// HasLayout reports whether the superblock on disk says where chunks go. A slow disk may still be
// joining the cluster when the others have.
func (d *Dir) HasLayout() bool { return d.stored.Load().Joined() }

// OnIncarnationChange registers a function that runs before the superblock on disk gets another
// incarnation or records a clean stop. It belongs to the start.
func (d *Dir) OnIncarnationChange(before func(saved, next uint64, clean bool)) {
	d.beforeSave = before
}

// UpdateSuperblock changes the superblock durably, or leaves the directory unsaved: when the disk
// is full or read-only, or while the old superblock is the evidence that the directory is outdated.
func (d *Dir) UpdateSuperblock(change func(*superblock.Superblock)) error {
	d.saving <- struct{}{}
	defer func() { <-d.saving }()
	d.mu.Lock()
	old := d.sb
	d.mu.Unlock()
	sb := old
	if change(&sb); sb == old && !d.unsaved.Load() {
		return nil
	}
	unsaved := d.outdated.Load() || d.readOnly
	if !unsaved {
		if saved := d.stored.Load().Incarnation; sb.Incarnation != saved || sb.Clean {
			d.beforeSave(saved, sb.Incarnation, sb.Clean)
		}
		err := d.withDescriptor(func() error { return d.saveSuperblock(sb) })
		if unsaved = disk.IsFull(err); err != nil && !unsaved {
			return err
		}
		if unsaved && !d.unsaved.Load() {
			d.log.Warn("disk is full: only reads and deletions are served until the superblock can be written", "error", err)
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.sb, d.full = sb, d.full || unsaved
	d.unsaved.Store(unsaved)
	return nil
}

// saveSuperblock makes sb durable. Needs saving, or exclusive use of the directory.
func (d *Dir) saveSuperblock(sb superblock.Superblock) error {
	err := disk.ReplaceFile(d.fs, filepath.Join(d.path, superblock.Name), sb.Encode(), disk.PrivateFile)
	if disk.IsFull(err) {
		err = d.overwriteSuperblock(sb)
	}
	if err != nil {
		return fmt.Errorf("write superblock of data directory %s: %w", d.path, err)
	}
	d.stored.Store(&sb)
	return nil
}

// overwriteSuperblock rewrites the file in place when the disk has no space for a new one. A full
// disk still serves reads and overwrites, so the server must be able to start on it.
func (d *Dir) overwriteSuperblock(sb superblock.Superblock) error {
	file, err := d.fs.OpenFile(filepath.Join(d.path, superblock.Name), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	return errors.Join(file.WriteSynced(sb.Encode(), 0), file.Close())
}

// SavePending writes what the directory still has to record before it takes data.
func (d *Dir) SavePending() error {
	if err := d.UpdateSuperblock(func(*superblock.Superblock) {}); err != nil || d.readOnly {
		return err
	}
	return d.writeOrigin()
}

// RecordStop ends the directory's use. synced says that all its replicas are durable.
func (d *Dir) RecordStop(synced bool) error {
	err := d.UpdateSuperblock(func(sb *superblock.Superblock) { sb.Clean = synced && !d.distrusted.Load() })
	if d.Saved() == nil {
		_ = d.fs.Remove(d.originPath()) // at worst a moved directory is checked needlessly
	}
	return err
}
