package client

import (
	"bytes"
	"context"

	"github.com/distrifs/distrifs/client/internal/session"
)

// The master frees the chunks beyond the new end of a truncated file. The rest of the chunk that
// the file now ends in is freed here, by punching it out of the replicas.
const (
	minFreedTail = 256 << 10 // less is not worth a round trip
	tailBlock    = 4096      // only whole blocks are punched, so that readers can spot them
)

// freeTail runs once a truncation from old to size bytes is durable. The caller holds the writing
// token and has pinned the exclusive lease, so nobody can have extended the file since. A failure
// loses no data and is not reported.
func (i *inode) freeTail(ctx context.Context, size, old int64) {
	at := size % i.c.chunkSize
	from := (at + tailBlock - 1) / tailBlock * tailBlock
	to := min(old-size+at, i.c.chunkSize) / tailBlock * tailBlock
	if to-from < minFreedTail {
		return
	}
	loc, err := i.lastChunk(ctx, size)
	if err != nil || !loc.committed || loc.shared || loc.silent() {
		return
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if session.Check(ctx) == nil {
		i.cuts.Add(1)
		i.stream(uint64(size / i.c.chunkSize)).keep(&run{off: from, n: to - from, optional: true})
		_ = i.drain(ctx, false) // if interrupted, the run stays ordered before later writes
	}
}

// hasZeroBlock reports whether all that p has of some block of the file is zero.
func hasZeroBlock(p []byte, off int64) bool {
	for n := int(tailBlock - off%tailBlock); len(p) > 0; n = tailBlock {
		n = min(n, len(p))
		if p[0] == 0 && bytes.Equal(p[:n-1], p[1:n]) {
			return true
		}
		p = p[n:]
	}
	return false
}
