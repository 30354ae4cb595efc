package replica

import (
	"fmt"
	"hash/crc32"
	"math"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/proto"
)

// A file under construction ends where its last chunk does, because its writer syncs appends without
// telling the master. A sync flushes the data and the footer at once, so a power cut can keep a
// length whose data is missing. In a dirty interval the footer therefore has a chunkfile.Proof.
//
// Whichever footer a power cut leaves, its proof must reach the length at the last completed sync:
//
//   - A sync begins by writing a proof of the whole length.
//   - Appends do not replace that proof until the sync has ended. Later proofs count those bytes as
//     synced, and need no checksum of them.
//   - Such a later proof is made durable before one of those bytes is overwritten.
//
// An incomplete replica keeps the proof that it has, because a sync does not fill its gaps. If the
// master continues a file under construction from it, DropUnproven cuts off the rest.

// eagerProof is how many unsynced bytes each append proves. A sync then finds the footer ready, so
// an earlier sync of the whole filesystem can serve it.
const eagerProof = 4 << 20

// proofState is protected by Replica.mu.
type proofState struct {
	written chunkfile.Proof // in the footer
	durable int64           // the length at the last sync
	needed  chunkfile.Proof // a range in which the disk may have only a checksum to prove a sync
	syncing chan struct{}   // closed at the end of the flush that needs written; nil: there is none
}

// prover maintains the proof of a replica.
type prover struct{ *Replica }

func proverOf(r *Replica) prover { return prover{r} }

// nextProof returns the proof for a footer with these flags. It computes a checksum of at most limit
// bytes. Needs mu, and an open file.
func (r prover) nextProof(flags uint32, limit int64) chunkfile.Proof {
	p, durable := r.proof.written, r.proof.durable
	switch {
	case r.incomplete && p.End > r.length:
		synced := min(p.Synced, r.length)
		return chunkfile.Proof{Synced: synced, End: synced}
	case r.incomplete:
		return p
	case flags&chunkfile.FlagWriting == 0 || !r.set.identity.AllowsProofs():
		return chunkfile.Proof{}
	case r.proof.syncing != nil && durable < p.End && p.End <= r.length:
		return p
	case r.length-durable > limit:
		return chunkfile.Proof{Synced: durable, End: durable}
	}
	return r.table.Prove(durable, r.length, r.table.Entry(max(0, r.length-1)/chunkfile.BlockSize))
}

// prove precedes a sync, unless another one has proofState.syncing. It reports whether the sync needs
// the footer's proof. Needs mu for writing, and an open file.
//
// A replica's first sync needs none, because the master logs that length before the file can be
// under construction. New files thus pay nothing, nor does a journal that then gets its header.
func (r prover) prove() (needed bool, err error) {
	state := &r.proof
	grown := r.length > state.durable || r.length > state.written.End
	if !grown || r.incomplete || r.flags&chunkfile.FlagWriting == 0 || r.neverSynced.Load() {
		return false, nil
	}
	p := r.nextProof(r.flags, math.MaxInt64)
	if p != state.written {
		if err := r.putFooter(r.flags, p); err != nil {
			return false, err
		}
	}
	if state.needed.Synced >= state.needed.End {
		state.needed.Synced = p.Synced
	}
	state.needed.End = p.End
	return p.Synced < p.End, nil
}

// proven records the end of a sync that began at this length and with this proof in the footer. Needs
// mu for writing.
func (r prover) proven(length int64, p chunkfile.Proof) {
	r.proof.durable = max(r.proof.durable, min(length, r.length))
	r.proof.needed.Synced = max(r.proof.needed.Synced, p.Synced)
}

// lockBetweenProofs is lock that waits until no flush needs the footer's proof. covered says that
// such a flush has made the writes before the call durable.
func (r *Replica) lockBetweenProofs() (_ *Replica, covered bool) {
	r = r.lock()
	for writes := r.writes; r.proof.syncing != nil && !covered; {
		ended := r.proof.syncing
		r.wunlock()
		<-ended
		r = r.lock()
		covered = r.synced >= writes && !r.fresh && !r.stale
	}
	return r, covered
}

// keepProof precedes a change of the bytes from off to end. Needs mu for writing, and an open file.
func (r prover) keepProof(off, end int64) error {
	needed := r.proof.needed
	if r.incomplete {
		needed = r.proof.written
	}
	if !needed.Covers(off, end) {
		return nil
	}
	if r.incomplete {
		if length, err := r.provenLength(); err != nil || length < needed.End {
			return err
		}
	}
	if r.incomplete || r.proof.durable < needed.End {
		if err := r.syncLocked(); err != nil {
			return err
		}
	}
	synced := r.proof.durable
	if r.incomplete {
		synced = needed.End
	}
	if err := r.putFooter(r.flags, chunkfile.Proof{Synced: synced, End: synced}); err != nil {
		return err
	}
	r.proof.needed = chunkfile.Proof{}
	return r.syncFooter()
}

// provenLength checks the footer's proof against the present bytes. Needs mu, and an open file.
func (r prover) provenLength() (int64, error) {
	p := r.proof.written
	if p.Synced == p.End {
		return p.End, nil
	}
	s := getScratch()
	defer s.release()
	start := (p.End - 1) / chunkfile.BlockSize * chunkfile.BlockSize
	last := s.block[:p.End-start]
	if err := r.readBlocks(last, start); err != nil {
		return 0, err
	}
	if r.table.Prove(p.Synced, p.End, chunkfile.PaddedEntry(crc32.Checksum(last, chunkfile.Castagnoli), len(last))) != p {
		return p.Synced, nil
	}
	return p.End, nil
}

// DropUnproven precedes MakeAuthoritative at version v for the last chunk of a file under
// construction. It cuts off the appends that may have gaps, but none of the first committed bytes.
func (s *Set) DropUnproven(id proto.ChunkID, v proto.Version, committed uint64) error {
	if committed > uint64(s.identity.Layout()) {
		return proto.E(proto.Range, "set version", fmt.Sprintf("chunk %v", id), fmt.Sprintf("%d bytes exceed the chunk size", committed))
	}
	r, err := s.lockForWrite("set version", id, v, false)
	if err != nil {
		return err
	}
	defer r.wunlock()
	if r.exists("set version") != nil || v < max(r.version, r.fence) { // MakeAuthoritative refuses
		return nil
	}
	if err := r.open(); err != nil || !r.incomplete || r.proof.written == (chunkfile.Proof{}) {
		return err
	}
	length, err := proverOf(r).provenLength()
	if length = max(length, int64(committed)); err != nil || length >= r.length {
		return err
	}
	s.log.Info("dropping appends that were not synced before the power loss", "chunk", id, "length", length, "bytes", r.length-length)
	return r.modify(func() error { return r.shorten(length) })
}
