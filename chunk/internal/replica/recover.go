package replica

import (
	"slices"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/pipeline"
)

// recovery checks a replica that was being written when the last process ended.
type recovery struct{ *Replica }

// recover makes a replica readable that was being written when the process or the machine died
// (invariants 2 and 3). A block that does not match its entry gets a new one: its bytes belong to a
// write that was never acknowledged or, after a power loss, never synced. The flag "being written"
// stays until the next sync. Needs mu for writing, and an open file.
//
// Such a block may also be damaged (torn.go). The file therefore gets the new entries only when the
// replica becomes clean: until then, every later start and every short-circuit reader that still has
// the file from the last process finds the mismatch (G5).
func (r recovery) recover() error {
	r.unclean, r.fresh, r.withheld, r.mismatches = true, true, nil, nil
	r.set.dirty.add(r.Replica)
	kept := r.keptWrites()
	if kept {
		r.proof.durable = r.length
	}
	cacheOnly := !kept && !r.volume.Rebooted() // a failed write-back leaves pages that look stored
	if r.incomplete = r.incomplete || !kept; r.incomplete && r.flags&chunkfile.FlagUnclean == 0 {
		if err := r.writeFooter(r.flags | r.uncleanFlags()); err != nil { // a later start of this boot must know
			return err
		}
	}
	raw := make([]byte, r.layout().Blocks()*chunkfile.EntrySize)
	if n, err := r.file.ReadAt(raw, r.layout().TableAt()); n < len(raw) {
		return r.volume.Failed("read checksum table of", r.path(), err)
	}
	r.table = chunkfile.DecodeEntries(raw)
	blocks := max(chunkfile.BlocksOf(r.length), r.table.Used())
	r.table = r.table[:blocks]
	torn, end, err := r.rescan(blocks, cacheOnly)
	if err != nil {
		return err
	}
	r.writes++
	if err := r.erase(blocks*chunkfile.BlockSize, int64(r.layout()), cacheOnly); err != nil { // invariant 4
		return err
	}
	if !kept {
		if err := r.reallocate(); err != nil {
			return err
		}
	}
	if len(torn) > 0 || end > r.length {
		r.set.log.Warn("chunk has torn writes from the unclean shutdown; keeping the data on disk", "chunk", r.id, "version", r.version, "dir", r.volume.Path(), "blocks", len(torn))
	} else if !cacheOnly {
		return nil
	}
	r.length = max(r.length, end)
	used := chunkfile.BlocksOf(r.length)
	r.mismatches = slices.DeleteFunc(torn, func(m mismatch) bool { return m.block >= used })
	if len(r.mismatches) == 0 {
		return r.rewrite()
	}
	r.withheld = slices.Clone(r.table)
	// Entries beyond the length are no evidence, and a resync would leave them in the file.
	if _, err := r.file.WriteAt(make([]byte, (blocks-used)*chunkfile.EntrySize), r.layout().TableAt()+used*chunkfile.EntrySize); err != nil {
		return r.volume.Failed("write checksum table of", r.path(), err)
	}
	return r.rewrite()
}

// reallocate allocates the reserved blocks again after a power loss. Their bits may have reached the
// disk without the filesystem's record of the allocation, and a repeated Reserve trusts the bits.
func (r recovery) reallocate() error {
	reserved, err := r.reservation()
	if err == nil {
		err = r.allocate(reserved)
	}
	if disk.IsFull(err) { // a full XFS refuses even blocks that it has allocated
		return nil
	}
	return err
}

// rescan gives every block the entry of its bytes. It returns those that had another entry, and
// the end of the last byte that is not zero.
func (r recovery) rescan(blocks int64, redirty bool) (torn []mismatch, end int64, err error) {
	buffer := make([]byte, min(CopyPiece, blocks*chunkfile.BlockSize))
	for off := int64(0); off < blocks*chunkfile.BlockSize; off += int64(len(buffer)) {
		buffer = buffer[:min(int64(len(buffer)), blocks*chunkfile.BlockSize-off)]
		if n, err := r.file.ReadAt(buffer, off); n < len(buffer) {
			return nil, 0, r.volume.Failed("read", r.path(), err)
		}
		if redirty {
			if err := r.redirty(buffer, off); err != nil {
				return nil, 0, err
			}
		}
		for i, sum := range pipeline.AppendSums(nil, 0, buffer) {
			block := off/chunkfile.BlockSize + int64(i)
			if entry := chunkfile.EntryOf(sum); r.table[block] != entry {
				torn = append(torn, mismatch{block, r.table[block]})
				r.table[block] = entry
			}
			if sum != chunkfile.ZeroSum || !chunkfile.IsZero(buffer[i*chunkfile.BlockSize:(i+1)*chunkfile.BlockSize]) {
				end = block*chunkfile.BlockSize + lastByte(buffer[i*chunkfile.BlockSize:(i+1)*chunkfile.BlockSize])
			}
		}
	}
	return torn, end, nil
}

// redirty writes back what was just read, so that the next sync puts it on the disk whether it is
// there already or not.
func (r recovery) redirty(read []byte, off int64) error {
	if chunkfile.IsZero(read) {
		return r.erase(off, off+int64(len(read)), true)
	}
	if _, err := r.file.WriteAt(read, off); err != nil {
		return r.volume.Failed("write", r.path(), err)
	}
	return nil
}

// lastByte returns the length of block without its trailing zeros.
func lastByte(block []byte) int64 {
	n := len(block)
	for n > 0 && block[n-1] == 0 {
		n--
	}
	return int64(n)
}
