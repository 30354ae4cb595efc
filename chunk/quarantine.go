package chunk

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// quarantine moves a replica's file out of service; syncQuarantine makes that durable. The epoch of
// the restore makes its name unique. On a failed disk the file stays where it is, but is forgotten:
// such a directory gets no mark, so it is reconciled when it works again. With doubt the file
// is marked unclean first, in case a later restore reinstates it.
func (s *Store) quarantine(id proto.ChunkID, epoch uint64, doubt bool) error {
	r := s.find(id)
	if r == nil {
		return nil
	}
	if doubt {
		if err := r.doubt(); err != nil && r.lost.Load() == nil {
			return err
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.state != whole {
		return nil
	}
	if f := r.folder; f.writable() == nil {
		to := r.quarantinePath(epoch)
		if err := f.fs.Rename(r.path(), to); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return f.failed("quarantine", r.path(), err)
		}
		f.log.Debug("quarantined a replica that the restored master does not expect", "chunk", id, "file", to)
	}
	s.drop(r)
	return nil
}

// quarantinePath needs mu.
func (r *replica) quarantinePath(epoch uint64) string {
	return filepath.Join(r.folder.path, quarantineDir, fmt.Sprintf("%s.%d", filepath.Base(r.path()), epoch))
}

// quarantined is a replica that an earlier restore has quarantined.
type quarantined struct {
	folder *folder
	path   string
	state  *pb.ReplicaState
}

// reinstatable finds the newest quarantined replica of each chunk that has none in service. It
// leaves out damaged files, and the duplicates that a start has set aside: those may lack writes.
// Their suffix is an incarnation, which is far below the epoch of a restore.
func (s *Store) reinstatable(folders []*folder) map[proto.ChunkID]quarantined {
	found := map[proto.ChunkID]quarantined{}
	for _, f := range folders {
		if f.writable() != nil {
			continue
		}
		paths, _ := f.listQuarantined() // the probe finds bad disks
		for _, path := range paths {
			text, suffix, _ := strings.Cut(strings.TrimPrefix(filepath.Base(path), chunkPrefix), ".")
			name, _ := uuid.Parse(text)
			epoch, err := strconv.ParseUint(suffix, 10, 64)
			id, ours := s.membership.Load().cluster.ChunkOf(name)
			if err != nil || !ours || epoch <= s.incarnation || s.find(id) != nil {
				continue
			}
			if state := s.describeFile(f, id, path); state.GetVersion() > found[id].state.GetVersion() {
				found[id] = quarantined{f, path, state}
			}
		}
	}
	return found
}

// describeFile returns nil unless the file is a replica of the chunk.
func (s *Store) describeFile(f *folder, id proto.ChunkID, path string) *pb.ReplicaState {
	r := s.newReplica(id, 0)
	r.folder, r.draft, r.state = f, path, whole
	file, err := f.openFile(path, os.O_RDONLY)
	if err == nil {
		err = errors.Join(r.adoptFooter(file), file.Close())
	}
	if err != nil {
		f.log.Warn("ignoring an unreadable file in quarantine", "file", path, "error", err)
		return nil
	}
	return r.describe()
}

// reinstate puts a quarantined replica back into service; syncQuarantine makes that durable.
func (s *Store) reinstate(id proto.ChunkID, q quarantined) error {
	f := q.folder
	if err := f.index.await(id); err != nil {
		return err
	}
	if err := f.fs.Rename(q.path, f.chunkPath(id, s.membership.Load().cluster.ChunkUUID(id))); err != nil {
		return f.failed("reinstate", q.path, err)
	}
	if err := s.found(f, id); err != nil {
		return err
	}
	if r := s.find(id); r.describe().GetUnclean() { // the machine may have stopped since it was written
		return r.doubt()
	}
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
