package replica

import (
	"os"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/proto"
)

// create gives an absent replica its file. The file is temporary while write fills it up to length,
// and then gets its name. If a volume is full or fails, the next is tried. On failure r is dropped.
// Needs r.mu for writing.
func (s *Set) create(r *Replica, length int64, bytes int, write func() error) (err error) {
	for range s.Volumes() {
		var vol *Volume
		if vol, err = s.chooseVolume(); err == nil {
			err = s.moveTo(r, vol)
		}
		if err != nil {
			break
		}
		request := r.volume.BeginRequest()
		err = s.createIn(r, length, write)
		if request.End(0, bytes); err == nil {
			s.dirty.add(r)
			s.changes.Note(r.id, false)
			return nil
		}
		if kind := proto.KindOf(err); kind != proto.NoSpace && kind != proto.IO {
			break
		}
	}
	s.drop(r)
	return err
}

func (s *Set) createIn(r *Replica, length int64, write func() error) error {
	if err := s.openTemp(r); err != nil {
		return err
	}
	historyOf(r).noteCreation(s.identity.Clock().Now())
	err := r.chooseFormat(length)
	if err == nil {
		err = write()
	}
	if err == nil && r.length == 0 { // an empty write does not write the footer
		err = r.writeFooter(r.flags)
	}
	if err == nil {
		err = r.publish()
	}
	if err != nil {
		s.discard(r)
		return err
	}
	r.fresh = true
	r.neverSynced.Store(true)
	s.cache.add(r)
	return nil
}

// openTemp opens an empty temporary file for r. The caller must call chooseFormat. Needs r.mu for
// writing.
func (s *Set) openTemp(r *Replica) error {
	if !r.volume.HasLayout() {
		return r.fail(proto.Unavailable, "create", "the disk is still joining the cluster", nil)
	}
	r.temp = r.volume.TempPath(r.id, r.UUID())
	file, err := r.volume.OpenFile(r.temp, os.O_RDWR|os.O_CREATE|os.O_EXCL)
	if err != nil {
		return r.volume.Failed("create", r.subject(), err)
	}
	file.SetMark(true)
	r.file, r.table, r.length, r.flags, r.stale = file, nil, 0, chunkfile.FlagWriting|r.ownFlags()&^chunkfile.FlagsOfPage, false
	r.proof = proofState{}
	r.lost.Store(nil) // from an attempt in another volume
	r.corrupt.clear()
	r.volume.NotePlacement(int64(s.identity.Layout()))
	return nil
}

// chooseFormat selects the format of an empty temporary file that is about to get length bytes.
// Needs mu for writing.
func (r *Replica) chooseFormat(length int64) error {
	r.compact = chunkfile.CompactFor(length, r.volume.CompactLimit())
	if err := r.layout().Allocate(r.file, r.compact, r.volume.AllocateEarly); err != nil {
		return r.volume.Failed("create", r.subject(), err)
	}
	r.file = r.view(r.file)
	return nil
}

// publish renames the temporary file to the chunk's name. Needs mu for writing.
func (r *Replica) publish() (err error) {
	// It counts before the check, so a decommissioned volume never seems empty while it may succeed.
	r.volume.replicas.Add(1)
	defer func() {
		if err != nil {
			r.volume.replicas.Add(-1)
		}
	}()
	if r.volume.IsDecommissioned() {
		return r.fail(proto.NoSpace, "name", "the disk is being decommissioned", nil)
	}
	if r.volume.IsRetired() {
		return r.volume.Writable()
	}
	if err := r.set.checkName(r); err != nil {
		return err
	}
	if err := r.volume.index.Await(r.id); err != nil { // an earlier file may have had an entry
		return err
	}
	if err := r.volume.FS().Rename(r.temp, r.volume.ChunkPath(r.id, r.UUID())); err != nil {
		return r.volume.Failed("name", r.subject(), err)
	}
	r.temp, r.state = "", present
	r.takeSyncMark(r.volume)
	r.reindex()
	return nil
}

// discard removes r's temporary file. Needs r.mu for writing.
func (s *Set) discard(r *Replica) {
	r.close()
	if err := r.volume.Remove(r.temp); err != nil {
		s.log.Warn("cannot remove an unfinished replica; will retry at the next start", "file", r.temp, "error", err)
	}
}
