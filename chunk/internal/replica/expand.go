package replica

import (
	"errors"
	"os"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/internal/disk"
)

// A compact replica that outgrows its blocks is copied to a temporary file of format 1, which is
// then renamed over it. Converting in place would pass through states in which user data and a
// footer cannot be told apart.
//
// The new file is synced before the rename, unless no sync of the replica has ever begun. The
// rename becomes durable with the replica's next sync. A crash therefore leaves either file, each
// with all synced bytes and the flag "being written". An error leaves the replica compact and
// intact.

// expandFor expands a compact replica if it is about to grow beyond its blocks. Needs mu for
// writing, an open file, and a dirty interval.
func (r *Replica) expandFor(end int64) error {
	if r.compact.Holds(end) {
		return nil
	}
	s := getScratch()
	defer s.release()
	// This verifies the data, because the new file would never report a failed write-back of the
	// old one (L9).
	data := make([]byte, r.length)
	if err := r.getBlocks(0, data, make([]uint32, r.compact)); err != nil {
		return err
	}
	temporary := r.volume.TempPath(r.id, r.UUID())
	file, err := r.volume.OpenFile(temporary, os.O_RDWR|os.O_CREATE|os.O_EXCL)
	if err != nil {
		return r.volume.Failed("expand", r.subject(), err)
	}
	file.SetMark(true)
	if err = r.writeExpanded(s, file, data); err == nil {
		err = r.renameExpanded(temporary)
	}
	if err != nil {
		if err := errors.Join(file.Close(), r.volume.Remove(temporary)); err != nil {
			r.set.log.Warn("cannot remove an unfinished replica; will retry at the next start", "file", temporary, "error", err)
		}
		return r.volume.Failed("expand", r.subject(), err)
	}
	r.replaced, r.file, r.compact, r.fresh = r.file, file, 0, true
	r.closeReplaced(r.volume)
	return nil
}

// writeExpanded fills an empty file with the replica in format 1.
func (r *Replica) writeExpanded(s *scratch, file disk.File, data []byte) error {
	l := r.layout()
	if err := l.Allocate(file, 0, r.volume.AllocateEarly); err != nil {
		return err
	}
	if err := r.volume.AllocateEarly(file, 0, r.length); err != nil { // see Replica.put
		return err
	}
	f := chunkfile.Footer{Flags: r.flags, Chunk: r.UUID(), Version: r.version, Length: r.length, Capacity: int64(l), Proof: r.proof.written}
	f.Writes, f.History = r.counted(), r.history
	clear(s.footer[:])
	s.raw = chunkfile.EncodeEntries(s.raw, r.table)
	for _, part := range []struct {
		bytes []byte
		at    int64
	}{{data, 0}, {s.raw, l.TableAt()}, {f.Encode(s.footer[:]), l.FooterAt()}} {
		if _, err := file.WriteAt(part.bytes, part.at); err != nil {
			return err
		}
	}
	if r.neverSynced.Load() {
		return nil
	}
	return file.Sync()
}

// renameExpanded puts the temporary file in the place of the compact one. It first inverts that
// file's first entry, which tells short-circuit readers that the file gets no more writes. If a
// crash brings the file back, recovery computes the entry again.
func (r *Replica) renameExpanded(temporary string) error {
	r.table = r.table.Grown(1) // so that rewrite restores the entry of an empty replica too
	_, err := r.file.WriteAt(chunkfile.EncodeEntries(nil, []uint32{^r.table[0]}), r.layout().TableAt())
	if err == nil {
		err = r.volume.FS().Rename(temporary, r.path())
	}
	r.stale = err != nil
	return err
}

// maxClosers bounds the replaced files that are being closed in the background.
const maxClosers = 32

// closeReplaced closes the compact file of an expanded replica once no sync uses it. That frees
// its block, which can take milliseconds (ext4 with "discard"), so the writer does not wait for
// it. Needs mu for writing.
func (a *activity) closeReplaced(vol *Volume) {
	if a.replaced == nil || a.pins.Load() > 0 {
		return
	}
	if !vol.closers.TryGo(a.replaced.Close) {
		_ = a.replaced.Close() // the new file has its content
	}
	a.replaced = nil
}

// gate returns the sync gate of the current file. Each file has its own, because callers that
// queue at one gate share a sync. Needs mu.
func (r *Replica) gate() *datadir.SyncGate {
	if r.compact != 0 {
		return &r.compactSyncs
	}
	return &r.syncs
}
