package replica

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/proto"
)

// After a crash, a torn block is either an unfinished write or damage to synced data, and its own
// replica cannot tell which. The master prefers a replica without such blocks. If there is none, it
// has one replica settle its torn blocks with the others as witnesses. Each witness has every synced
// write, so a block is settled if
//
//   - it is intact on a witness, whose bytes then replace it,
//   - a witness ends before the block does, so that the rest was never synced and is cut off,
//   - a witness has the same bytes, which damage to two disks would not produce, or
//   - a witness has zeros where the stored checksum says so: the block's first write was not synced.

// AsWitness in the version of a read or of a request for checksums admits it to an unclean replica.
// The checksums are those of the present bytes, and a read of a torn block fails.
const AsWitness proto.Version = 1 << 63

// mismatch is a torn block, and the entry that the file has for it.
type mismatch struct {
	block  int64
	stored uint32
}

// servesOrTestifies is serves for a request that may have AsWitness or AsSalvage. Needs mu.
func (r *Replica) servesOrTestifies(op string, v proto.Version) error {
	if salvages(r, v) {
		return nil
	}
	if v == r.version|AsWitness && !r.doubt.isCopy() {
		return r.exists(op)
	}
	return r.serves(op, v)
}

// touchesTorn reports whether n bytes at off touch one of the blocks, which are in order.
func touchesTorn(torn []mismatch, off, n int64) bool {
	i, _ := slices.BinarySearchFunc(torn, off/chunkfile.BlockSize, func(m mismatch, block int64) int { return cmp.Compare(m.block, block) })
	return i < len(torn) && torn[i].block*chunkfile.BlockSize < off+n
}

// witness is another replica, with its length and the checksums of its present bytes.
type witness struct {
	Source
	length int64
	sums   []uint32
	// lagging says that it may lack acknowledged writes that the torn replica has. It can then only
	// confirm that replica's bytes or its stored checksum.
	lagging bool
}

func (w witness) has(block int64, entry uint32) bool {
	return block < int64(len(w.sums)) && chunkfile.EntryOf(w.sums[block]) == entry
}

// cannotTestify reports whether asking a witness again would not help. Any other error ends the
// attempt, so that a network failure does not force a guess.
func cannotTestify(err error) bool {
	kind := proto.KindOf(err)
	return kind == proto.DataCorrupt || kind == proto.IO || kind == proto.NoReplica || kind == proto.WrongVersion
}

// mending is the state of one call of MendTorn.
type mending struct {
	*Replica
	expected  proto.Version
	witnesses []witness
}

// MendTorn settles the torn blocks of an unclean replica of version v, as far as the others allow.
// They must be read with AsWitness. The replica stays unclean, so a crash only repeats the work.
func (s *Set) MendTorn(ctx context.Context, id proto.ChunkID, v proto.Version, others []Source) error {
	r := mending{Replica: s.FindConfirmed(id), expected: v}
	if r.Replica == nil {
		return proto.E(proto.NoReplica, "mend", fmt.Sprintf("chunk %v", id), "")
	}
	for _, other := range others {
		length, sums, err := other.Sums(ctx)
		if _, lagging := other.(outdatedSource); err == nil {
			r.witnesses = append(r.witnesses, witness{other, int64(length), sums, lagging})
		} else if !cannotTestify(err) {
			return err
		}
	}
	r.mu.RLock()
	torn := slices.Clone(r.mismatches)
	r.mu.RUnlock()
	var open []mismatch
	for _, m := range torn {
		if settled, err := r.settle(ctx, m); err != nil {
			return err
		} else if !settled {
			open = append(open, m)
		}
	}
	return r.whileTorn(func() error {
		r.mismatches = open
		s.changes.Note(id, false)
		return nil
	})
}

// whileTorn runs do with the replica locked and open, unless a later command has resolved it.
func (r mending) whileTorn(do func() error) error {
	r.wlock()
	defer r.wunlock()
	if err := cmp.Or(r.exists("mend"), r.volume.Writable()); err != nil || len(r.mismatches) == 0 {
		return err
	}
	if r.version != r.expected {
		return r.check("mend", r.expected)
	}
	if err := r.open(); err != nil {
		return err
	}
	return do()
}

// settle decides one torn block, and reports whether the witnesses allowed that.
func (r mending) settle(ctx context.Context, m mismatch) (settled bool, err error) {
	off := m.block * chunkfile.BlockSize
	var size int64
	var present uint32
	err = r.whileTorn(func() error {
		size, present = min(chunkfile.BlockSize, r.length-off), r.table.Entry(m.block)
		return nil
	})
	if err != nil || size <= 0 {
		return true, err
	}
	witnesses := slices.Clone(r.witnesses)
	confirmed := slices.ContainsFunc(witnesses, func(w witness) bool { return w.has(m.block, present) })
	// The witnesses that keep the most come first: the same bytes, then the longest.
	keeps := func(w witness) int64 {
		if w.has(m.block, present) {
			return chunkfile.BlockSize + 1
		}
		return min(size, w.length-off)
	}
	slices.SortStableFunc(witnesses, func(a, b witness) int { return cmp.Compare(keeps(b), keeps(a)) })
	if confirmed && witnesses[len(witnesses)-1].has(m.block, present) {
		return true, nil // no witness has other bytes to offer
	}
	s := getScratch()
	defer s.release()
	for _, w := range witnesses {
		if w.lagging && !w.has(m.block, present) && !w.has(m.block, m.stored) {
			continue
		}
		var sum [1]uint32
		n, err := w.Read(ctx, uint64(off), s.block[:], sum[:])
		if cannotTestify(err) {
			continue
		} else if err != nil || w.has(m.block, present) {
			return true, err
		}
		clear(s.block[n:])
		return true, r.replaceTorn(off, s.block[:size], int64(n), int64(n) < size && !w.lagging)
	}
	if !confirmed && m.stored == 0 && slices.ContainsFunc(witnesses, func(w witness) bool { return w.has(m.block, 0) }) {
		return true, r.replaceTorn(off, chunkfile.ZeroBlock[:size], size, false)
	}
	return confirmed, nil
}

// replaceTorn overwrites the block at off. With cut, the replica then ends after n bytes of it.
func (r mending) replaceTorn(off int64, block []byte, n int64, cut bool) error {
	return r.whileTorn(func() error {
		return r.modify(func() error {
			if err := r.put(off, block, []uint32{crc32.Checksum(block, chunkfile.Castagnoli)}); err != nil || !cut {
				return err
			}
			return r.shorten(off + n)
		})
	})
}
