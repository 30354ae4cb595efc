package openfile

import (
	"context"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/credit"
	"github.com/distrifs/distrifs/client/internal/retry"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/proto"
)

// payer needs i.mu.
func (i *Inode) payer() credit.Payer {
	return credit.Payer{Volume: i.attr.Volume, UID: i.attr.UID, GID: i.attr.GID}
}

// pay spends credit on the blocks that n bytes at off add to the file, and under a total quota on the
// chunks that they take from snapshots. The writing token is held.
func (i *Inode) pay(ctx context.Context, off int64, n int) (credit.Ticket, error) {
	return i.payFor(ctx, off, n, i.newBlocks)
}

// payForZeros is pay for zeros in a chunk, which add no blocks.
func (i *Inode) payForZeros(ctx context.Context, index uint64) (credit.Ticket, error) {
	i.mu.Lock()
	capped := i.Credit.Capped(i.payer())
	if i.mu.Unlock(); !capped {
		return credit.Ticket{}, nil
	}
	return i.payFor(ctx, int64(index)*i.chunkSize, 1, func(blockset.Run) uint64 { return 0 })
}

func (i *Inode) payFor(ctx context.Context, off int64, n int, newBlocks func(blockset.Run) uint64) (credit.Ticket, error) {
	if !i.Cache.Enabled() && i.Credit.Enforced() { // no lease keeps the payer current
		if err := i.refresh(ctx); err != nil {
			return credit.Ticket{}, err
		}
	}
	r := blockset.Covering(uint64(off), uint64(off)+uint64(n))
	i.mu.Lock()
	w := credit.Write{Payer: i.payer(), Inode: i.id, FirstBlock: r.Start, EndBlock: r.End}
	chunks := blockset.Run{Start: uint64(off / i.chunkSize), End: uint64((off+int64(n)-1)/i.chunkSize) + 1}
	if n > 0 && i.Credit.Capped(w.Payer) && !i.ownChunks.Contains(chunks) {
		// Under a range lease, other clients may have made the file longer.
		if w.Overwrites = !i.writesLeased || chunks.Start*uint64(i.chunkSize) < i.attr.Size; !w.Overwrites {
			i.ownChunks = i.ownChunks.Add(chunks).Bounded()
		}
	}
	var ticket credit.Ticket
	var lacking uint64
	if w.Overwrites {
		lacking = newBlocks(r) * proto.BlockSize
	} else {
		ticket, lacking = i.Credit.TryWrite(w, func() uint64 { return newBlocks(r) * proto.BlockSize })
	}
	if i.mu.Unlock(); lacking == 0 && !w.Overwrites {
		return ticket, nil
	}
	budget := retry.Start(ctx, i.IOTimeout)
	defer budget.End()
	ticket, err := i.Credit.Spend(budget.Context(), w, lacking)
	if err == nil && w.Overwrites && i.Cache.Enabled() {
		i.mu.Lock()
		i.ownChunks = i.ownChunks.Add(chunks).Bounded()
		i.mu.Unlock()
	}
	if err != nil && budget.Context().Err() != nil {
		err = budget.Exhausted("write", i.name(), err)
	}
	return ticket, err
}

// newBlocks counts the blocks of a run that noteBlocks would add. i.mu is held.
func (i *Inode) newBlocks(r blockset.Run) uint64 {
	if i.written.Contains(r) {
		return 0
	}
	var counted blockset.Set
	if i.writesLeased {
		counted, _ = fstypes.CountedBlocks(&i.attr)
	}
	return blockset.Of(r).Minus(i.written).CountMinus(counted)
}

// beginChown precedes a change of owner. Where that moves the charge, it commits what the old owner
// has paid for, and holds off writes until end is called.
func (t *Table) beginChown(ctx context.Context, id proto.InodeID, set *fstypes.SetAttr) (end func(), err error) {
	var moves bool
	if set.UID != nil || set.GID != nil {
		t.update(id, func(i *Inode) {
			ticket, free := i.Credit.TryChown(i.attr.Volume)
			ticket.Done()
			moves = !free && set.Size == nil && credit.ChangesOwner(&i.attr, set) // a truncation does the same
		})
	}
	if !moves {
		return func() {}, nil
	}
	i := t.Acquire(id)
	endWholeFile, err := i.beginWholeFile(ctx)
	if err != nil {
		i.Release()
		return nil, err
	}
	if err = i.lockWriting(ctx, "chown"); err == nil {
		if err = i.flush(ctx, commit.Flush); err == nil {
			return func() { i.writing.release(); endWholeFile(); i.Release() }, nil
		}
		i.writing.release()
	}
	endWholeFile()
	i.Release()
	return nil, err
}

// CommitNewBlocks implements credit.Files. It leaves other files alone, because a call that holds
// their committing token may be waiting for the recall.
func (t *Table) CommitNewBlocks(ctx context.Context, limited func(credit.Payer) bool, changed bool) error {
	if _, err := t.cfg.Session.Await(ctx, false); err != nil { // a recovery decides what stays
		return err
	}
	var group errgroup.Group
	group.SetLimit(commitParallel)
	for _, i := range t.acquireAll(func(i *Inode) bool {
		if changed && !i.Cache.Enabled() && !i.attrAt.IsZero() {
			i.attrAt = i.attrAt.Add(-i.AttrTTL)
		}
		return (len(i.written) > 0 || len(i.ownChunks) > 0 && i.isDirty()) && limited(i.payer())
	}) {
		group.Go(func() error {
			defer i.Release()
			failures := i.failureCount()
			if err := i.flushNewBlocks(ctx); err != nil {
				return err
			}
			i.mu.Lock()
			defer i.mu.Unlock()
			if i.failures != failures && i.lost == nil && i.isDirty() { // it will be sent again
				return i.failure
			}
			return nil
		})
	}
	return group.Wait()
}

// flushNewBlocks is flush, but stops waiting for the committing token once another call has committed
// the new blocks. That call may keep the token while the master waits for this client's credit.
func (i *Inode) flushNewBlocks(ctx context.Context) error {
	if err := i.drain(ctx, false); err != nil {
		return err
	}
	needed, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		i.mu.Lock()
		defer i.mu.Unlock()
		_ = i.wait(needed, "flush", func() bool { return len(i.written) == 0 })
	}()
	if i.committing.acquire(needed, "flush") != nil {
		return ctx.Err()
	}
	defer i.committing.release()
	return i.commit(ctx, commit.Flush, nil)
}
