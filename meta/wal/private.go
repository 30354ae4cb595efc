package wal

import (
	"errors"
	"io"
	"path/filepath"

	"github.com/distrifs/distrifs/internal/disk"
)

// directoryLock holds the log's directory for this process alone (L15).
type directoryLock struct{ lock, pin io.Closer }

func (d directoryLock) Close() error { return errors.Join(d.lock.Close(), d.pin.Close()) }

// lockDirectory locks opts.Dir and pins opts.FS to it, so that a disk mounted there later is not
// written to.
func lockDirectory(opts *Options) (io.Closer, error) {
	pinned, pin, err := disk.Pin(opts.FS, opts.Dir)
	if err != nil {
		return nil, err
	}
	lock, err := pinned.Lock(lockName(opts.Dir))
	if err != nil {
		return nil, errors.Join(err, pin.Close())
	}
	opts.FS = pinned
	return directoryLock{lock, pin}, nil
}

// makePrivate closes existing files to other users. An existing directory keeps its mode, because
// it may hold more than the log.
func makePrivate(opts Options, found folder) {
	names := []string{lockName(opts.Dir)}
	for _, first := range found.segments {
		names = append(names, filepath.Join(opts.Dir, segmentName(first)))
	}
	for _, index := range found.checkpoints {
		names = append(names, filepath.Join(opts.Dir, checkpointName(index)))
	}
	for _, name := range names {
		if err := disk.MakePrivate(opts.FS, name); err != nil {
			opts.Logger.Warn("other users may be able to read the metadata: set the file's mode to 0600", "error", err)
		}
	}
}
