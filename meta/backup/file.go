package backup

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// partial follows a backup's name, before a random suffix, while the backup is being written.
const partial = ".partial-"

// Save stores the backup that write produces under path, with mode 0600. After a crash, path is
// either what it was or the whole backup. A file at path must be a backup of the same cluster.
func Save(fsys disk.FS, path string, write func(io.Writer) error) (Info, error) {
	info, err := save(fsys, path, write)
	if err != nil {
		return Info{}, fmt.Errorf("back up to %s: %w", path, err)
	}
	return info, nil
}

func save(fsys disk.FS, path string, write func(io.Writer) error) (Info, error) {
	if _, err := replaced(fsys, path); err != nil { // before the master does any work
		return Info{}, err
	}
	draft := path + partial + rand.Text()[:8]
	f, err := fsys.OpenFile(draft, os.O_RDWR|os.O_CREATE|os.O_EXCL, disk.PrivateFile)
	if errors.Is(err, fs.ErrNotExist) {
		return Info{}, refusal(proto.NotFound, "its directory does not exist")
	}
	if err != nil {
		return Info{}, err
	}
	defer fsys.Remove(draft) // it is gone after the rename
	if err = write(&syncingWriter{file: f}); err == nil {
		err = f.Sync()
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return Info{}, err
	}
	info, err := inspect(fsys, draft, verify)
	if err != nil {
		return Info{}, err
	}
	if old, err := replaced(fsys, path); err != nil {
		return Info{}, err
	} else if old != nil && old.Cluster != info.Cluster {
		return Info{}, refusal(proto.Exists, "it is a backup of another cluster, %v; choose another name", old.Cluster)
	}
	if err := fsys.Rename(draft, path); err != nil {
		return Info{}, err
	}
	return info, fsys.SyncDir(filepath.Dir(path))
}

// replaced describes the backup at path. It is nil if nothing is there.
func replaced(fsys disk.FS, path string) (*Info, error) {
	old, err := inspect(fsys, path, readHeader)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if errors.As(err, new(*proto.Error)) {
		return nil, refusal(proto.Exists, "it exists and is not a backup that this release can read; choose another name")
	}
	return &old, err
}

// inspect opens a regular file for read.
func inspect(fsys disk.FS, path string, read func(*io.SectionReader) (Info, error)) (Info, error) {
	stat, err := fsys.Stat(path)
	if err != nil {
		return Info{}, err
	}
	if !stat.Mode().IsRegular() { // opening a FIFO would block
		return Info{}, refusal(proto.Invalid, "it is not a regular file")
	}
	f, err := fsys.OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return Info{}, err
	}
	defer f.Close()
	return read(io.NewSectionReader(f, 0, stat.Size()))
}

// syncEvery bounds the dirty pages that a sync of the master's log may have to wait for.
const syncEvery = 16 << 20

type syncingWriter struct {
	file            disk.File
	written, synced int64
}

func (w *syncingWriter) Write(p []byte) (int, error) {
	n, err := w.file.WriteAt(p, w.written)
	if w.written += int64(n); err == nil && w.written-w.synced >= syncEvery {
		w.synced, err = w.written, w.file.Sync()
	}
	return n, err
}
