package openfile

import (
	"context"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/internal/blockhash"
	"github.com/distrifs/distrifs/proto"
)

// Hashes returns the hash of each block in n bytes at the block boundary off, up to the end of the file.
func (h *Handle) Hashes(ctx context.Context, off, n int64) ([]blockhash.Hash, error) {
	i := h.ino
	if err := h.checkReadable("hash"); err != nil {
		return nil, err
	}
	if off < 0 || n < 0 || off%proto.BlockSize != 0 {
		return nil, i.name().E(proto.Invalid, "hash", "the range must begin at a block boundary")
	}
	if err := i.flush(ctx, commit.Flush); err != nil { // so that the replicas have all data
		return nil, err
	}
	size, err := i.freshSize(ctx)
	if n = min(n, size-off); err != nil || n <= 0 {
		return nil, err
	}
	hashes := make([]blockhash.Hash, (n-1)/proto.BlockSize+1)
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(readParallel)
	for rest := hashes; n > 0; {
		at, length := off, i.frameSize(off, int(min(n, pieceSize)))
		into := rest[:(length-1)/proto.BlockSize+1]
		group.Go(func() error { return i.hashFrame(ctx, into, at, length) })
		rest, off, n = rest[len(into):], off+int64(length), n-int64(length)
	}
	return hashes, group.Wait()
}

// hashFrame reads what no replica can hash. That includes a partial last block, because a replica may
// have old bytes beyond the end of the file.
func (i *Inode) hashFrame(ctx context.Context, into []blockhash.Hash, off int64, n int) error {
	if blocks := n / proto.BlockSize; blocks > 0 {
		loc, err := i.locate(ctx, uint64(off/i.chunkSize))
		if err != nil {
			return err
		}
		if hashes, ok := i.Replicas.Hashes(ctx, loc, off%i.chunkSize, blocks); ok {
			into, off, n = into[copy(into, hashes):], off+int64(blocks*proto.BlockSize), n%proto.BlockSize
		}
	}
	if n == 0 {
		return nil
	}
	data := make([]byte, n)
	got, err := i.read(ctx, nil, data, off)
	if i.Session.Traffic.Read.Add(uint64(got)); err != nil {
		return err
	}
	copy(into, blockhash.Of(data))
	return nil
}
