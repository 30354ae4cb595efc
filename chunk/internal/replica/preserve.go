package replica

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Releases up to 0.3.0 could leave the members of a chain with different bytes under equal
// checksums, and nothing tells which of them are right. A resync would end that by chance. So the
// master says what it knows (pb.Agreement), and bytes that may be the only right ones either stay,
// or are first copied to the quarantine.

// agreementSource is a Source of which the master has said how it relates to the other replicas.
type agreementSource struct {
	Source
	agreement pb.Agreement
}

// WithAgreement returns a source for Resync, which otherwise assumes that the replicas agreed. It
// must be applied before WithReservation.
func WithAgreement(from Source, agreement pb.Agreement) Source {
	return agreementSource{from, agreement}
}

func agreementOf(from Source) pb.Agreement {
	switch s := from.(type) {
	case reservedSource:
		return agreementOf(s.Source)
	case agreementSource:
		return s.agreement
	}
	return pb.Agreement_AGREEMENT_VERIFIED
}

// Preserve durably copies the bytes of a replica to the quarantine, as the plain file
// chunk-UUID.version-N, unless that exists. A range that the disk cannot read becomes zeros. It does
// nothing if there is no replica, or its disk has failed.
func (s *Set) Preserve(id proto.ChunkID) error {
	r := s.FindConfirmed(id)
	if r == nil {
		return nil
	}
	return r.preserve(fmt.Sprintf("version-%d", r.Locate().Version))
}

// guessReserve is the share of a disk that the losers of guesses leave free: one part in so many.
const guessReserve = 10

// preserveFor is Preserve before a resync. One power loss can lead to many guesses, so their losers
// neither fill the disk nor keep a full one from being repaired.
func (s *Set) preserveFor(agreement pb.Agreement, id proto.ChunkID) error {
	r := s.FindConfirmed(id)
	if r == nil || agreement != pb.Agreement_AGREEMENT_GUESSED {
		return s.Preserve(id)
	}
	vol, length := r.Locate().Volume, r.end()
	if total, _ := vol.Space(); vol.Available() >= total/guessReserve+uint64(length) {
		vol.NotePlacement(length)
		if err := s.Preserve(id); proto.KindOf(err) != proto.NoSpace {
			return err
		}
	}
	vol.Log().Warn("too little space to keep a replica that differs from the chosen one", "chunk", id)
	return nil
}

func (r *Replica) preserve(suffix string) error {
	r = r.lock()
	defer r.wunlock()
	vol := r.volume
	if r.exists("preserve") != nil || vol.Is(datadir.Failing) {
		return nil
	}
	path := vol.PreservedPath(r.path(), suffix)
	dir := filepath.Dir(path)
	if _, err := vol.FS().Stat(path); err == nil {
		return vol.FS().SyncDir(dir)
	}
	if err := r.open(); datadir.IsShortage(err) {
		return err
	} else if err != nil {
		return nil // nothing can be read
	}
	temp := filepath.Join(dir, "partial-"+filepath.Base(path))
	err := r.copyBytesTo(temp)
	if err == nil {
		err = vol.FS().Rename(temp, path)
	}
	if err == nil {
		err = vol.FS().SyncDir(dir)
	}
	if err != nil {
		_ = vol.Remove(temp) // the next attempt overwrites it
		return vol.Failed("quarantine", r.subject(), err)
	}
	vol.CountQuarantined()
	vol.Log().Warn("kept the bytes of a replica that differs from the others", "chunk", r.id, "version", r.version, "file", path)
	return nil
}

// copyBytesTo needs mu, and an open file.
func (r *Replica) copyBytesTo(path string) (err error) {
	file, err := r.volume.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_TRUNC)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	buffer := spanPool.Get().(*[spanSize]byte)
	defer spanPool.Put(buffer)
	for off := int64(0); off < r.length; off += spanSize {
		span := buffer[:min(spanSize, r.length-off)]
		if err := r.readBlocks(span, off); datadir.IsShortage(err) {
			return err
		} else if err != nil || chunkfile.IsZero(span) {
			continue
		}
		if _, err := file.WriteAt(span, off); err != nil {
			return err
		}
	}
	if err := file.Truncate(r.length); err != nil {
		return err
	}
	return file.Sync()
}
