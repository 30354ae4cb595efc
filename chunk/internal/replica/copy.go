package replica

import (
	"context"
	"fmt"
	"sync"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/internal/blockhash"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Source is a good replica on another chunkserver, at the version that a copy is to have.
type Source interface {
	// Sums returns the length in bytes and the CRC-32C of each block. The last is padded with zeros.
	Sums(ctx context.Context) (length uint64, sums []uint32, err error)
	// Hashes returns the hash of each block that a Read of n bytes from off would return. off and n
	// are whole blocks, and n is at most CopyPiece. NotSupported: the bytes must be read instead.
	Hashes(ctx context.Context, off uint64, n int) ([]blockhash.Hash, error)
	// Read fills dst with verified bytes from the block boundary off, and sums with the CRC-32C of
	// each of their blocks. n < len(dst) means that the replica ends there.
	Read(ctx context.Context, off uint64, dst []byte, sums []uint32) (n int, err error)
}

// Copy durably creates a replica of version v from what read returns. It replaces an older,
// corrupt, lost or unclean replica, keeps a good one of version v, and refuses to touch a newer
// one (L1).
func (s *Set) Copy(ctx context.Context, id proto.ChunkID, v proto.Version, read ReadFunc) error {
	return s.copy(ctx, id, v, read, nil)
}

// CopyFrom is Copy that also takes over the source's reservation.
func (s *Set) CopyFrom(ctx context.Context, id proto.ChunkID, v proto.Version, from Source) error {
	reserved, _, err := s.reservationOf(id, from)
	if err != nil {
		return err
	}
	if agreementOf(from) >= pb.Agreement_AGREEMENT_DIVERGED {
		if done, err := s.FindConfirmed(id).Supersedes(v); done || err != nil {
			return err
		}
		if err := s.preserveFor(agreementOf(from), id); err != nil {
			return err
		}
	}
	return s.copy(ctx, id, v, from.Read, reserved)
}

func (s *Set) copy(ctx context.Context, id proto.ChunkID, v proto.Version, read ReadFunc, reserved blockset.Set) error {
	old := s.FindConfirmed(id)
	if done, err := old.Supersedes(v); done || err != nil {
		return err
	}
	d := s.newReplica(id, v)
	d.wlock()
	defer d.wunlock()
	vol, release, err := s.acquireVolume(ctx, old)
	if err != nil {
		return err
	}
	defer release()
	d.volume = vol
	if err := s.openTemp(d); err != nil {
		return err
	}
	err = d.fill(ctx, read, reserved)
	var b *batch
	if err == nil && vol.mayBatch(ctx, d.length) && len(relativesOf(ctx)) == 0 { // sharing locks other chunks
		release()
		b = vol.joinBatch(ctx, id, d.length)
		defer b.leave(id)
	}
	if err == nil {
		err = d.finishCopy(b)
	}
	if err == nil {
		err = d.shareWithRelatives(ctx)
	}
	if err == nil {
		err = s.install(d, b)
	}
	if d.state != present {
		s.discard(d)
	}
	return err
}

// Supersedes reports whether the replica, which may be nil, makes a copy of version v unnecessary.
// It returns an error if the replica is newer.
func (r *Replica) Supersedes(v proto.Version) (bool, error) {
	if r == nil {
		return false, nil
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.supersedesLocked(v)
}

func (r *Replica) supersedesLocked(v proto.Version) (bool, error) {
	if r.state == present && r.version > v {
		return false, r.fail(proto.WrongVersion, "copy", fmt.Sprintf("the command is for version %d", v), nil)
	}
	good := r.state == present && r.lost.Load() == nil && !r.corrupt.Load() && !r.unclean && r.volume.Writable() == nil
	return good && r.version == v, nil
}

// install puts a finished copy in the place of whatever replica the chunk has. Needs d.mu for
// writing, which no other goroutine can hold yet.
func (s *Set) install(d *Replica, b *batch) error {
	for {
		old := s.Find(d.id)
		if old == nil {
			if !s.insert(d) {
				continue
			}
			return s.commitCopy(d, nil, b)
		}
		old.wlock()
		if old.state == gone {
			old.wunlock()
			continue
		}
		defer old.wunlock()
		if done, err := old.supersedesLocked(d.version); done || err != nil {
			return err
		}
		return s.commitCopy(d, old, b)
	}
}

// commitCopy durably gives the copy d the chunk's name, and takes old out of service. old may be
// nil, or in another volume. Needs mu of both for writing.
func (s *Set) commitCopy(d, old *Replica, b *batch) error {
	if old != nil {
		release, err := s.claim(old)
		if err != nil {
			return err
		}
		defer release()
		old.reindex()
	}
	if err := d.publish(); err != nil {
		if old == nil {
			s.drop(d)
		}
		return err
	}
	if old != nil {
		s.replace(old, d)
		if old.volume != d.volume {
			defer old.removeFor(d) // once d's name is durable
		}
	}
	s.cache.add(d)
	defer s.changes.Note(d.id, false)
	mark := d.volume.SyncMark()
	b.shareSync()
	if err := d.volume.SyncNameAt(d.id, mark); err != nil {
		d.unclean, d.fresh = true, true                                                     // no good copy until a resync has synced it
		return d.loseUnlessShortage(d.volume.Failed("sync directory of", d.subject(), err)) // L9
	}
	return nil
}

// CopyPiece is how many bytes a copy reads from its source at once: one frame of the data plane.
const CopyPiece = 512 << 10

// ReadFunc has the contract of Source.Read.
type ReadFunc func(ctx context.Context, off uint64, dst []byte, sums []uint32) (n int, err error)

// piece is a part of a chunk on its way from a source to a file, with the checksums that came with
// it. They become the table's entries, so a later reader detects a byte that changed in between
// (G5).
type piece struct {
	data [CopyPiece]byte
	sums [CopyPiece / chunkfile.BlockSize]uint32
	n    int
	err  error
}

var piecePool = sync.Pool{New: func() any { return new(piece) }}

// fetch reads the piece at off in the background, and sends it on the channel when it is done.
func (p *piece) fetch(ctx context.Context, read ReadFunc, off int64) <-chan *piece {
	there := make(chan *piece, 1)
	go func() {
		p.n, p.err = read(ctx, uint64(off), p.data[:], p.sums[:])
		there <- p
	}()
	return there
}

// fill writes the chunk into the temporary file. It reads each piece while it writes the one
// before. Blocks of zeros stay holes, unless reserved. Needs mu for writing.
func (r *Replica) fill(ctx context.Context, read ReadFunc, reserved blockset.Set) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	p, next := piecePool.Get().(*piece), piecePool.Get().(*piece)
	defer piecePool.Put(p)
	defer piecePool.Put(next)
	length := int64(0)
	for coming := next.fetch(ctx, read, 0); coming != nil; {
		p, next = <-coming, p
		if coming = nil; p.err != nil {
			return fmt.Errorf("copy %s: offset %d: %w", r.subject(), length, p.err)
		}
		if length == 0 { // a short first piece is the whole chunk
			if err := r.prepare(ctx, int64(p.n), reserved); err != nil {
				return err
			}
		}
		if end := length + CopyPiece; p.n == CopyPiece && end < int64(r.layout()) {
			coming = next.fetch(ctx, read, end)
		}
		endStep := r.volume.Pace(ctx, p.n, 0)
		err := r.putBlocks(length, p.data[:p.n], p.sums[:], skip)
		endStep()
		if err != nil {
			cancel()
			if coming != nil {
				<-coming // the read must not outlive this call
			}
			return err
		}
		length += int64(p.n)
	}
	r.length = length
	r.history, err = historyIn(ctx) // last, so that it covers the writes that came meanwhile
	return err
}

// finishCopy writes the footer of a filled temporary file, and syncs it. Needs mu for writing.
func (r *Replica) finishCopy(b *batch) error {
	if err := r.writeFooter(r.flags & chunkfile.FlagsOfPage); err != nil {
		return err
	}
	mark := r.syncMark()
	b.shareSync()
	if err := r.fileSync(mark)(); err != nil {
		return r.volume.Failed("sync", r.subject(), err)
	}
	r.setUnsyncedBytes(0)
	return nil
}

// prepare is chooseFormat for a copy, which reserves its space before it takes any data.
func (r *Replica) prepare(ctx context.Context, length int64, reserved blockset.Set) error {
	if len(reserved) > 0 {
		length = notCompact
	}
	if err := r.chooseCopyFormat(ctx, length); err != nil {
		return err
	}
	return r.reserve(reserved)
}

// skip leaves a hole as it is.
func skip(int64, int64) error { return nil }

// putBlocks writes data at the block boundary off, with one checksum per block. The length may cut
// the last block short. Runs of zero blocks are passed to zero instead. The preconditions are those
// of put.
func (r *Replica) putBlocks(off int64, data []byte, sums []uint32, zero func(off, n int64) error) (err error) {
	for run := range chunkfile.BlockRuns(off, data, sums) {
		if run.Zero {
			err = zero(run.Offset, int64(len(run.Data)))
		} else {
			err = r.put(run.Offset, run.Data, run.Sums)
		}
		if err != nil {
			break
		}
	}
	return err
}
