package client

import "context"

// Growing files. Who appends to a file and syncs it again and again, as those do that keep a log, would tell the
// master a new size each time, and wait until that is in its log. Instead the master is told once that the
// file goes on growing: from then on it takes the end from the replicas of the last chunk, should this client
// not say it any more. It does so when it closes the file, gives the lease back, or changes anything else about the
// file, and every few seconds (commitOpen).
//
// That needs replicas that end where the file does: those of a chunk that was fresh when this client began to write to it, under the
// lease that it still has, where nothing was cut off, given up, or zeroed behind the end. And it needs the lease to be valid when the bytes are on stable storage,
// for the master asks the replicas when it is over.

// growth is what a file's growing depends on; inode.mu.
type growth struct {
	chunk uint64 // 1 + the index of the last chunk that was fresh; 0: its replicas may be longer than the file
	since uint64 // the lease that the file had then
	syncs int    // in a row that made the file longer within that chunk
	told  bool   // the master takes the end from the replicas, until the next commit
	saved uint64 // runs up to this seq it will find so
}

// growingAfter is how many such syncs there are before the master is told.
const growingAfter = 2

// begin notes that a stream writes to a fresh chunk; i.mu is held.
func (g *growth) begin(st *stream) {
	g.chunk = st.index + 1
	g.since, _ = st.ino.c.cache.StableGeneration(st.ino.id)
}

// beginGap is called before replicas become longer than the file: the master is told first where it ends. The
// writing token is held.
func (i *inode) beginGap(ctx context.Context) error {
	i.mu.Lock()
	told := i.growth.told
	i.growth.chunk = 0
	i.mu.Unlock()
	if !told {
		return nil
	}
	if err := i.flush(ctx, false); err != nil {
		return err
	}
	return i.arrive(ctx, false)
}

// endsIn tells whether the file ends in the chunk that is known to end with it, with all that is to be committed;
// i.mu is held.
func (i *inode) endsIn(p *proposal, size uint64) bool {
	chunk := i.growth.chunk
	if now, held := i.c.cache.StableGeneration(i.id); !held || now != i.growth.since {
		return false
	}
	for _, st := range p.streams {
		if st.index+1 != chunk {
			return false
		}
	}
	return p.last && p.known && chunk != 0 && size > 0 && (size-1)/uint64(i.c.chunkSize)+1 == chunk
}

// goesOn tells whether a commit that a sync waits for is to say that the file goes on growing.
func (i *inode) goesOn(p *proposal) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	if !i.endsIn(p, p.size) {
		i.growth.syncs = 0
		return false
	}
	i.growth.syncs++
	return i.growth.syncs >= growingAfter
}

// endIsKnown tells whether the master will find out where the file ends if it is not told: what was written is on
// stable storage.
func (i *inode) endIsKnown() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	if !i.growth.told {
		return false
	}
	p, _ := i.propose()
	size, sure := i.c.cache.OwnedSize(i.id)
	if !sure || !i.endsIn(&p, size) || !i.endsIn(&p, max(size, p.size)) {
		return false
	}
	for _, st := range p.streams {
		i.growth.saved = max(i.growth.saved, st.syncedSeq)
	}
	return true
}

// foundByMaster tells whether all that was written is in the master's log, or will be found by it; i.mu is held.
func (i *inode) foundByMaster() bool {
	for _, st := range i.streams {
		if st.gathering != nil || len(st.kept) > 0 || st.uncommitted && st.ackedSeq > i.growth.saved {
			return false
		}
	}
	return i.growth.told
}
