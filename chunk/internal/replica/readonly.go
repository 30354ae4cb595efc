package replica

import (
	"hash/crc32"
	"slices"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
)

// recoverReadOnly is recover for a read-only volume: only memory gets the result. The replica keeps
// the length in its footer, which covers all synced data. Needs mu for writing, and an open file.
func (r recovery) recoverReadOnly() (err error) {
	r.unclean, r.incomplete = true, r.incomplete || !r.volume.StoppedCleanly()
	blocks := chunkfile.BlocksOf(r.length)
	raw := make([]byte, blocks*chunkfile.EntrySize)
	if n, err := r.file.ReadAt(raw, r.layout().TableAt()); n < len(raw) {
		return r.volume.Failed("read checksum table of", r.path(), err)
	}
	r.table = chunkfile.DecodeEntries(raw)
	if r.mismatches, _, err = r.rescan(blocks, false); err != nil {
		return err
	}
	if tail := r.length % chunkfile.BlockSize; tail > 0 { // bytes beyond the length cannot be erased
		block := make([]byte, chunkfile.BlockSize)
		if n, err := r.file.ReadAt(block[:tail], r.length-tail); n < int(tail) {
			return r.volume.Failed("read", r.path(), err)
		}
		r.table[blocks-1] = chunkfile.EntryOf(crc32.Checksum(block, chunkfile.Castagnoli))
	}
	r.withheld = slices.Clone(r.table)
	return nil
}
