package datadir

import (
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/distrifs/distrifs/internal/chunkdir"
)

// The empty file "decommissioned" says that an operator is having the directory drained. It then
// takes no new replicas, and keeps serving those that it has.
const decommissionedName = chunkdir.Decommissioned

// IsDecommissioned reports whether the directory is to give up its replicas.
func (d *Dir) IsDecommissioned() bool { return d.decommissioned.Load() }

func (d *Dir) loadDecommissioned() error {
	_, err := d.fs.Stat(filepath.Join(d.path, decommissionedName))
	if d.decommissioned.Store(err == nil); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// SetDecommissioned durably begins or cancels the draining. Calls must not overlap.
func (d *Dir) SetDecommissioned(on bool) error {
	if err := d.Responsive(); err != nil {
		return err
	}
	var err error
	if on {
		err = d.Overwrite(decommissionedName, nil, true, true)
	} else if err = d.fs.Remove(filepath.Join(d.path, decommissionedName)); err == nil || errors.Is(err, fs.ErrNotExist) {
		err = d.fs.SyncDir(d.path)
	}
	if err != nil {
		return d.Failed("mark", d.path, err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.decommissioned.Store(on)
	d.overflows = d.overflows && on
	d.updateCondition()
	return nil
}

// SetOverflow says whether other chunkservers must take the replicas of a decommissioned directory.
// It is then reported as slow, which has the master move them.
func (d *Dir) SetOverflow(overflows bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.overflows = overflows && d.IsDecommissioned()
	d.updateCondition()
}
