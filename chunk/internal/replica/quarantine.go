package replica

import (
	"errors"
	"io/fs"
	"os"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Quarantine moves a replica's file out of service; Dir.SyncQuarantine makes that durable. The
// epoch of the restore makes its name unique. On a failed disk the file stays where it is, but is
// forgotten: such a directory gets no mark, so it is reconciled when it works again. With
// markUnclean the file is marked unclean first, in case a later restore reinstates it.
func (s *Set) Quarantine(id proto.ChunkID, epoch uint64, markUnclean bool) error {
	r := s.Find(id)
	if r == nil {
		return nil
	}
	if markUnclean {
		if err := r.MarkUnclean(); err != nil && r.lost.Load() == nil {
			return err
		}
	}
	r = r.lock()
	defer r.mu.Unlock()
	if r.state != present {
		return nil
	}
	if vol := r.volume; vol.Writable() == nil {
		to := vol.QuarantinePath(r.path(), epoch)
		if err := vol.FS().Rename(r.path(), to); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return vol.Failed("quarantine", r.path(), err)
		}
		vol.Log().Debug("quarantined a replica that the restored master does not expect", "chunk", id, "file", to)
	}
	s.drop(r)
	return nil
}

// Quarantined is a replica that an earlier restore has quarantined.
type Quarantined struct {
	Folder *Volume
	Path   string
	State  *pb.ReplicaState
}

// Reinstatable finds the newest quarantined replica of each chunk that has none in service. It
// leaves out damaged files, and the duplicates that a start has set aside: those may lack writes.
// Their suffix is an incarnation, which is far below the epoch of a restore.
func (s *Set) Reinstatable(volumes []*Volume) map[proto.ChunkID]Quarantined {
	found := map[proto.ChunkID]Quarantined{}
	for _, vol := range volumes {
		if vol.Writable() != nil {
			continue
		}
		paths, _ := vol.ListQuarantined() // the probe finds bad disks
		for _, path := range paths {
			id, epoch, ok := datadir.ParseQuarantined(s.identity.Membership().Cluster, path)
			if !ok || epoch <= s.identity.Incarnation() || s.Find(id) != nil {
				continue
			}
			if state := s.describeFile(vol, id, path); state.GetVersion() > found[id].State.GetVersion() {
				found[id] = Quarantined{vol, path, state}
			}
		}
	}
	return found
}

// describeFile returns nil unless the file is a replica of the chunk.
func (s *Set) describeFile(vol *Volume, id proto.ChunkID, path string) *pb.ReplicaState {
	r := s.newReplica(id, 0)
	r.volume, r.temp, r.state = vol, path, present
	file, err := vol.OpenFile(path, os.O_RDONLY)
	if err == nil {
		err = errors.Join(r.adoptFooter(file), file.Close())
	}
	if err != nil {
		vol.Log().Warn("ignoring an unreadable file in quarantine", "file", path, "error", err)
		return nil
	}
	return r.describe()
}

// Reinstate puts a quarantined replica back into service; SyncQuarantine makes that durable.
func (s *Set) Reinstate(id proto.ChunkID, q Quarantined) error {
	vol := q.Folder
	if err := vol.index.Await(id); err != nil {
		return err
	}
	if err := vol.FS().Rename(q.Path, vol.ChunkPath(id, s.identity.ChunkUUID(id))); err != nil {
		return vol.Failed("reinstate", q.Path, err)
	}
	if err := vol.loadFile(id); err != nil {
		return err
	}
	if r := s.Find(id); r.describe().GetUnclean() { // the machine may have stopped since it was written
		return r.MarkUnclean()
	}
	return nil
}
