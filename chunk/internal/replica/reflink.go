package replica

import (
	"context"
	"errors"
	"slices"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// Reflink durably creates a replica of version v that shares its blocks with a replica of another
// chunk. It reports false if the caller must copy the bytes instead, as on ext4.
//
// It reads no data. The checksums are the original's, so damage that nobody has noticed yet is
// detected in the new replica just the same (G5).
func (s *Set) Reflink(ctx context.Context, id proto.ChunkID, v proto.Version, of proto.ChunkID, ofVersion proto.Version) bool {
	original := s.FindConfirmed(of)
	if original == nil || v == 0 || s.Find(id) != nil {
		return false
	}
	vol := original.Locate().Volume
	if vol == nil || vol.noReflinks.Load() || !vol.Is(datadir.Healthy) || vol.Available() == 0 {
		return false
	}
	if chunkfile.CompactFor(original.end(), max(1, vol.CompactLimit())) != 0 { // too small to share
		return false
	}
	err := original.Sync(ofVersion) // a reflink takes what is on the disk
	if err == nil {
		err = s.reflink(ctx, s.newReplica(id, v), vol, original, ofVersion)
	}
	if errors.Is(err, errors.ErrUnsupported) {
		vol.noReflinks.Store(true)
	} else if err != nil {
		s.log.Debug("cannot reflink a replica; copying it", "chunk", id, "of", of, "error", err)
	}
	return err == nil
}

func (s *Set) reflink(ctx context.Context, d *Replica, vol *Volume, original *Replica, v proto.Version) error {
	release, err := vol.AcquireCopySlot(ctx)
	if err != nil {
		return err
	}
	defer release()
	d.wlock()
	defer d.wunlock()
	d.volume = vol
	if err := s.openTemp(d); err != nil {
		return err
	}
	if d.history, err = historyIn(ctx); err == nil {
		err = d.chooseCopyFormat(ctx, notCompact)
	}
	if err == nil {
		err = d.shareBlocks(original, v)
	}
	if err == nil {
		err = d.finishReflink()
	}
	if err == nil {
		err = s.install(d, nil)
	}
	if d.state != present {
		s.discard(d)
	}
	return err
}

// shareBlocks gives an empty temporary file the data of the original, and the replica its length and
// table. Needs mu for writing.
func (r *Replica) shareBlocks(original *Replica, v proto.Version) error {
	original, exclusive, err := original.lockForRead("reflink", v)
	if err != nil {
		return err
	}
	defer original.unlock(exclusive)
	if original.volume != r.volume || original.compact != 0 || original.knownBad() {
		return original.fail(proto.Unavailable, "reflink", "the replica has moved, or is compact or corrupt", nil)
	}
	r.length, r.table = original.length, slices.Clone(original.table)
	return disk.Reflink(r.file, original.file, int64(r.layout()))
}

// finishReflink writes the table and the footer, and syncs. Needs mu for writing.
func (r *Replica) finishReflink() error {
	if _, err := r.file.WriteAt(chunkfile.EncodeEntries(nil, r.table), r.layout().TableAt()); err != nil {
		return r.volume.Failed("write checksum table of", r.subject(), err)
	}
	return r.finishCopy(nil)
}
