package replica

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/internal/clonetag"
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
		if err := r.MarkUnclean(Unsynced); err != nil && r.lost.Load() == nil {
			return err
		}
	}
	r = r.lock()
	defer r.wunlock()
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

// SetAside is Delete for what remains of a lost chunk: the file goes to the quarantine. No master knows
// the chunk any more, so its name says what a salvage needs.
func (s *Set) SetAside(id proto.ChunkID, v proto.Version, from *pb.DeleteFreed_Origin) error {
	return s.remove(id, v, func(r *Replica) error {
		suffix := fmt.Sprintf("inode-%d.index-%d.version-%d.bytes-%d", from.GetInode(), from.GetIndex(), r.version, r.length)
		return r.volume.MoveToQuarantine(r.path(), suffix)
	})
}

// Quarantined is a replica that an earlier restore has quarantined.
type Quarantined struct {
	Folder  *Volume
	Path    string
	State   *pb.ReplicaState
	Tag     clonetag.Tag
	History changes.History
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
			if !ok || epoch <= s.identity.Incarnation() {
				continue
			}
			q := s.describeFile(vol, id, path)
			if id = proto.ChunkID(q.State.GetChunk()); q.State.GetVersion() > found[id].State.GetVersion() && s.Find(id) == nil {
				found[id] = q
			}
		}
	}
	return found
}

// describeFile returns the zero value unless the file is a replica of the chunk, or of another one to
// which an interrupted ReinstateAs has given it.
func (s *Set) describeFile(vol *Volume, id proto.ChunkID, path string) Quarantined {
	q, r := Quarantined{Folder: vol, Path: path}, s.newReplica(id, 0)
	r.volume, r.temp, r.state = vol, path, present
	file, err := vol.OpenFile(path, os.O_RDONLY)
	if err == nil {
		f, _ := r.readFooter(file) // adoptFooter reports the error
		if renamed, ours := s.identity.Membership().Cluster.ChunkOf(f.Chunk); ours && f.Flags&chunkfile.FlagTagged != 0 {
			r.id = renamed
		}
		if err = r.adoptFooter(file); err == nil {
			q.Tag, err = r.readTag(file)
		}
		err = errors.Join(err, file.Close())
	}
	if err != nil {
		vol.Log().Warn("ignoring an unreadable file in quarantine", "file", path, "error", err)
		return Quarantined{}
	}
	q.State, q.History = r.describe(), r.history
	return q
}

// ReinstateAs is Reinstate for a tagged replica that gets another id. The file must be in quarantine
// durably.
func (s *Set) ReinstateAs(id proto.ChunkID, q Quarantined) error {
	file, err := q.Folder.OpenFile(q.Path, os.O_RDWR)
	if err != nil {
		return q.Folder.Failed("rename", q.Path, err)
	}
	page, at := make([]byte, chunkfile.FooterPageSize), s.identity.Layout().FooterAt()
	var f chunkfile.Footer
	if _, err = file.ReadAt(page, at); err == nil {
		f, err = chunkfile.DecodeFooter(page, 0)
	}
	if f.Chunk = s.identity.ChunkUUID(id); err == nil {
		err = file.WriteSynced(f.Encode(page), at)
	}
	if err = errors.Join(err, file.Close()); err != nil {
		return q.Folder.Failed("rename", q.Path, err)
	}
	return s.Reinstate(id, q)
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
		return r.MarkUnclean(Unsynced)
	}
	return nil
}
