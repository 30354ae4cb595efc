package chunk

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/distrifs/distrifs/proto"
)

// quarantine moves a replica's file out of service; syncQuarantine makes that durable. The epoch of
// the restore makes its name unique. On a failed disk the file stays where it is, but is forgotten:
// such a directory gets no mark, so it is reconciled when it works again.
func (s *Store) quarantine(id proto.ChunkID, epoch uint64) error {
	r := s.find(id)
	if r == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.state != whole {
		return nil
	}
	if f := r.folder; f.writable() == nil {
		to := filepath.Join(f.path, quarantineDir, fmt.Sprintf("%s.%d", filepath.Base(r.path()), epoch))
		if err := f.fs.Rename(r.path(), to); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return f.failed("quarantine", r.path(), err)
		}
		f.log.Debug("quarantined a replica that the restored master does not expect", "chunk", id, "file", to)
	}
	s.drop(r)
	return nil
}

func (f *folder) syncQuarantine() error {
	if f.writable() != nil {
		return nil
	}
	err := f.fs.SyncDir(filepath.Join(f.path, quarantineDir))
	for b := 0; b < 256 && err == nil; b++ {
		err = f.fs.SyncDir(f.dirOf(proto.ChunkID(b)))
	}
	if err != nil {
		return f.failed("quarantine", f.path, err)
	}
	if n := f.countQuarantined(); n > 0 {
		f.log.Warn("replicas that the restored master does not expect are in quarantine", "files", n)
	}
	return nil
}

func (f *folder) listQuarantined() (paths []string, err error) {
	dir := filepath.Join(f.path, quarantineDir)
	entries, err := f.fs.ReadDir(dir)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), "chunk-") && e.Type().IsRegular() {
			paths = append(paths, filepath.Join(dir, e.Name()))
		}
	}
	return paths, err
}

// countQuarantined updates the count for the status.
func (f *folder) countQuarantined() int {
	paths, _ := f.listQuarantined() // the probe finds bad disks
	f.quarantined.Store(uint64(len(paths)))
	return len(paths)
}

// deleteQuarantined empties the quarantine of every directory that is in service.
func (s *Store) deleteQuarantined(ctx context.Context) error {
	var errs []error
	for _, f := range s.folders {
		if err := f.writable(); err != nil {
			if f.quarantined.Load() > 0 {
				errs = append(errs, err)
			}
			continue
		}
		paths, err := f.listQuarantined()
		for i := 0; i < len(paths) && err == nil; i++ {
			if err = ctx.Err(); err == nil {
				err = f.remove(paths[i])
			}
		}
		errs = append(errs, err, f.fs.SyncDir(filepath.Join(f.path, quarantineDir)))
		f.log.Warn("deleted quarantined replicas at an operator's request", "files", len(paths)-f.countQuarantined())
	}
	return errors.Join(errs...)
}
