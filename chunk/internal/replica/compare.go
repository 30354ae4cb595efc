package replica

import (
	"context"
	"fmt"
	"slices"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/internal/blockhash"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Different checksums prove that two blocks differ, but equal ones prove nothing (package
// blockhash). So a resync reads the blocks on both sides and compares their hashes, unless both
// replicas are known to have applied the same writes.

const pieceBlocks = CopyPiece / chunkfile.BlockSize

type quiescenceKey struct{}

// WithQuiescence returns a context for the resync of healthy members. confirm is called once both
// refuse the previous version, and reports whether neither knows of an unfinished write.
func WithQuiescence(ctx context.Context, confirm func(context.Context) bool) context.Context {
	return context.WithValue(ctx, quiescenceKey{}, confirm)
}

func quiescenceOf(ctx context.Context) func(context.Context) bool {
	confirm, _ := ctx.Value(quiescenceKey{}).(func(context.Context) bool)
	return confirm
}

// hasSameWrites reports whether the fenced replica has provably applied the same writes as a source
// of version v.
func (r *Replica) hasSameWrites(ctx context.Context, v proto.Version) bool {
	r.mu.RLock()
	healthy := r.version.Next() == v && !r.unclean && r.broken != r.version
	r.mu.RUnlock()
	confirm := quiescenceOf(ctx)
	return healthy && confirm != nil && confirm(ctx)
}

// comparison is the state of one call of compare.
type comparison struct {
	replica *Replica
	source  Source
	differs []bool // by block
	// complete says that the replica has every acknowledged byte. It then keeps a block that the
	// source cannot read, because it may have the only good copy.
	complete bool
}

// compare truncates the replica to length if it is longer, and lists the blocks that differ from
// those of a source of version v with these checksums. preserve.go explains the agreements.
func (r *Replica) compare(ctx context.Context, from Source, v proto.Version, length int64, sums []uint32) (differ []int64, err error) {
	c, agreement := comparison{replica: r, source: from}, agreementOf(from)
	overruled := agreement >= pb.Agreement_AGREEMENT_OVERRULED
	if agreement == pb.Agreement_AGREEMENT_DIVERGED && !r.isComplete(v) || overruled && r.end() > length {
		if err := r.set.preserveFor(agreement, r.id); err != nil {
			return nil, err
		}
	}
	if r.end() > length {
		if err := r.setLength(length); err != nil {
			return nil, err
		}
	}
	// An operator's choice must not be mixed with blocks of the replica that it overrules.
	c.complete = r.isComplete(v) && !overruled
	if err := c.compareChecksums(sums); err != nil {
		return nil, err
	}
	if agreement == pb.Agreement_AGREEMENT_VERIFIED && !slices.Contains(c.differs, true) && r.hasSameWrites(ctx, v) {
		return nil, nil
	}
	byChecksums := slices.Clone(c.differs)
	if agreement != pb.Agreement_AGREEMENT_DIVERGED || !c.complete {
		for first := 0; first < len(sums); first += pieceBlocks {
			if err := c.compareHashes(ctx, first, min(pieceBlocks, len(sums)-first)); err != nil {
				return nil, fmt.Errorf("compare %s: %w", r.subject(), err)
			}
		}
	}
	switch {
	case overruled && slices.Contains(c.differs, true):
		if err := r.set.preserveFor(agreement, r.id); err != nil {
			return nil, err
		}
	case agreement == pb.Agreement_AGREEMENT_UNKNOWN && c.complete && !slices.Equal(c.differs, byChecksums),
		agreement == pb.Agreement_AGREEMENT_DIVERGED && c.complete && slices.Contains(c.differs, true):
		// Only the first such resync can meet an old difference, so one file is enough.
		if err := r.preserve("before-resync"); err != nil {
			return nil, err
		}
	}
	for block, differs := range c.differs {
		if differs {
			differ = append(differ, int64(block))
		}
	}
	return differ, nil
}

// isComplete reports whether the replica has every byte that was acknowledged before version v.
func (r *Replica) isComplete(v proto.Version) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return (r.version == v || r.version.Precedes(v)) && !(r.unclean && r.incomplete) && !r.doubt.isUnverified()
}

func (c *comparison) compareChecksums(sums []uint32) error {
	r := c.replica
	r.wlock()
	defer r.wunlock()
	if err := r.exists("compare"); err != nil {
		return err
	}
	if err := r.open(); err != nil {
		return err
	}
	for block, sum := range sums {
		c.differs = append(c.differs, r.table.Entry(int64(block)) != chunkfile.EntryOf(sum))
	}
	return nil
}

// compareHashes compares at most a piece. Both sides read and hash at the same time.
func (c *comparison) compareHashes(ctx context.Context, first, blocks int) error {
	differs := c.differs[first : first+blocks]
	if !slices.Contains(differs, false) {
		return nil
	}
	off, n := int64(first)*chunkfile.BlockSize, blocks*chunkfile.BlockSize
	var ours []blockhash.Hash
	local := make(chan error, 1)
	go func() {
		defer c.replica.volume.Pace(ctx, n, 0)()
		var err error
		ours, err = c.replica.rawHashes(off, n)
		local <- err
	}()
	theirs, err := hashesOf(ctx, c.source, uint64(off), n)
	if localErr := <-local; localErr != nil {
		return localErr
	}
	if kind := proto.KindOf(err); c.complete && (kind == proto.DataCorrupt || kind == proto.IO) {
		for i := 0; blocks > 1 && i < blocks; i++ {
			if err := c.compareHashes(ctx, first+i, 1); err != nil {
				return err
			}
		}
		return nil
	}
	if err != nil {
		return err
	}
	for i := range differs {
		differs[i] = differs[i] || i >= len(ours) || i >= len(theirs) || ours[i] != theirs[i]
	}
	return nil
}

// hashesOf is Source.Hashes, which it computes here if the source cannot.
func hashesOf(ctx context.Context, from Source, off uint64, n int) ([]blockhash.Hash, error) {
	hashes, err := from.Hashes(ctx, off, n)
	if proto.KindOf(err) != proto.NotSupported {
		return hashes, err
	}
	p := piecePool.Get().(*piece)
	defer piecePool.Put(p)
	if n, err = from.Read(ctx, off, p.data[:n], p.sums[:]); err != nil {
		return nil, err
	}
	return blockhash.Of(p.data[:n]), nil
}

// rawHashes hashes the blocks in n bytes from off without verifying them, so a damaged block
// differs from the source's. It returns no hashes if the disk cannot read the range.
func (r *Replica) rawHashes(off int64, n int) ([]blockhash.Hash, error) {
	p := piecePool.Get().(*piece)
	defer piecePool.Put(p)
	r.wlock()
	defer r.wunlock()
	if err := r.exists("compare"); err != nil {
		return nil, err
	}
	if err := r.open(); err != nil {
		return nil, err
	}
	stored := int(max(0, min(int64(n), r.length-off)))
	clear(p.data[stored:n])
	if err := r.readBlocks(p.data[:stored], off); datadir.IsShortage(err) {
		return nil, err
	} else if err != nil {
		return nil, r.exists("compare")
	}
	return blockhash.Of(p.data[:n]), nil
}
