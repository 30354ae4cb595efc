package client

import (
	"context"
	"math"

	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
)

// truncate sets the size, and whatever else set asks for. All earlier writes are committed
// first, those beyond the new end too, because the master may refuse the truncation.
func (i *inode) truncate(ctx context.Context, f *File, cred Cred, set SetAttr) (attr Attr, err error) {
	err = i.modify(ctx, f, false, func(ctx context.Context) error {
		attr, err = i.tryTruncate(ctx, cred, set)
		return err
	})
	return attr, err
}

func (i *inode) tryTruncate(ctx context.Context, cred Cred, set SetAttr) (Attr, error) {
	if *set.Size > math.MaxInt64 {
		return Attr{}, proto.E(proto.FileTooBig, "truncate", wire.InodeName(i.id), "size over 2^63-1 bytes")
	}
	size := int64(*set.Size)
	leased := false
	if size > 0 {
		release, held, err := i.c.cache.Pin(ctx, i.id, false)
		if err != nil {
			return Attr{}, err
		}
		defer release()
		leased = held
	}
	if err := i.beginChange(ctx, "truncate"); err != nil {
		return Attr{}, err
	}
	defer i.writing.release()
	if err := i.flushUnlessLost(ctx); err != nil {
		return Attr{}, err
	}
	if size > 0 {
		if err := i.extendFrom(ctx, size); err != nil {
			return Attr{}, err
		}
	}
	if err := i.committing.acquire(ctx, "truncate"); err != nil {
		return Attr{}, err
	}
	i.mu.Lock()
	old := i.size()
	i.mu.Unlock()
	_, clientLevel, err := i.c.sendSetAttrWithLevel(ctx, cred, i.id, set)
	if err != nil {
		i.committing.release()
		return Attr{}, err
	}
	attr := i.truncated(size)
	i.committing.release()
	// Clients of level 1 do not recheck a read that met zeros, and could return them as data.
	if leased && clientLevel >= proto.FeatureLevel2 {
		i.freeTail(ctx, size, old)
	}
	return attr, nil
}

// flushUnlessLost commits all writes so far, or reports why the file can no longer be changed.
func (i *inode) flushUnlessLost(ctx context.Context) error {
	i.mu.Lock()
	lost := i.lost
	i.mu.Unlock()
	if lost != nil {
		return lost
	}
	return i.flush(ctx, false)
}

// dropUnsent discards the writes that were not sent.
func (st *stream) dropUnsent() {
	if r := st.gathering; r != nil {
		st.ino.free(r)
		st.gathering = nil
	}
	for _, r := range st.kept[st.next:] {
		st.ino.free(r)
	}
	st.kept = st.kept[:st.next]
	st.attend()
	st.ino.changed.broadcast()
}

// extendFrom zeroes the old tail if size is beyond the end, and waits until that is on
// stable storage, as the size will be: what was cut off does not come back by a power loss.
func (i *inode) extendFrom(ctx context.Context, size int64) error {
	if err := i.refresh(ctx); err != nil {
		return err
	}
	i.mu.Lock()
	old, before := i.size(), i.failures
	i.mu.Unlock()
	if size <= old {
		return nil
	}
	if err := i.zeroGap(ctx, old, size, true); err != nil {
		return err
	}
	return i.drainSince(ctx, before)
}

// truncated brings what is known here in line with the new size.
func (i *inode) truncated(size int64) Attr {
	first := (uint64(size) + uint64(i.c.chunkSize) - 1) / uint64(i.c.chunkSize)
	i.c.locations.dropFrom(i.id, first)
	i.mu.Lock()
	defer i.mu.Unlock()
	durable := i.durable // freed chunks need no sync
	for index, st := range i.streams {
		if index >= first { // its chunk is freed
			st.uproot()
		}
	}
	i.c.unsynced.dropFrom(i.id, first)
	i.durable = durable
	i.end, i.ackedEnd, i.growth = 0, 0, growth{}
	i.content++
	return i.merge(i.attr)
}

// empty cuts the file to nothing, and waits for no write that is on its way.
func (i *inode) empty(ctx context.Context, cred Cred) error {
	if err := i.beginChange(ctx, "truncate"); err != nil {
		return err
	}
	defer i.writing.release()
	resume, err := i.overtake(ctx, "truncate")
	if err != nil {
		return err
	}
	defer resume()
	if _, err := i.c.sendSetAttr(ctx, cred, i.id, SetAttr{Size: new(uint64)}); err != nil {
		return err
	}
	i.emptied()
	return nil
}

// overtake lets the file be emptied before what was written to it has arrived: until resume nothing is committed, and no
// chunk asked for. One that was asked for before and assigned after would be the emptied file's, and get what was written before.
// The writing token is held.
func (i *inode) overtake(ctx context.Context, op string) (resume func(), err error) {
	if err := i.committing.acquire(ctx, op); err != nil {
		return nil, err
	}
	resume = func() {
		i.mu.Lock()
		i.emptying = false
		i.changed.broadcast()
		i.mu.Unlock()
		i.committing.release()
	}
	i.mu.Lock()
	i.emptying = true
	err = i.wait(ctx, op, func() bool { return i.assigning == 0 })
	i.mu.Unlock()
	if err != nil {
		resume()
		return nil, err
	}
	return resume, nil
}

// emptied is called when the master has cut the file to nothing: what was written to
// it before is void. What is on its way goes to chunks that are the file's no more.
// It was overtaken.
func (i *inode) emptied() {
	i.mu.Lock()
	i.abandon()
	i.durable = true
	i.mu.Unlock()
	i.truncated(0)
}

// abandon drops all that is unwritten or uncommitted. What is on its way is not sent
// again. i.mu is held.
func (i *inode) abandon() {
	for _, st := range i.streams {
		st.dropUnsent()
		st.abandoned = i.sealed
		st.uncommitted = false
		i.prune(st)
	}
	i.end, i.ackedEnd, i.mtimeDirty, i.growth = 0, 0, false, growth{}
	i.content++
}
