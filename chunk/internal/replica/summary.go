package replica

import (
	"sync"

	"github.com/distrifs/distrifs/proto"
)

// Replica.mu is held across I/O, so a hung disk can keep it forever. Reports and everything else
// that visits the replicas of several disks read a summary instead, which needs no such lock.
//
// Writers enter themselves in a table before they take mu, and leave a summary there. The fields of
// a replica without an entry cannot change while its shard of the table is locked. A summary in
// every Replica would be simpler, but would cost memory for millions of idle ones.

// summary is the state of a replica after its last completed change.
type summary struct {
	volume                            *Volume
	version                           proto.Version
	length                            int64
	state                             lifeState
	doubt                             Doubt
	unclean, incomplete, torn, broken bool
	borrowed                          bool // see inheritSummary
}

const writerShards = 64

type writerTable [writerShards]writerShard

// writerShard lists the replicas whose mu is held or awaited for writing. Its mutex is a leaf.
type writerShard struct {
	sync.Mutex
	entries map[*Replica]writerEntry
}

type writerEntry struct {
	summary
	writers int
}

func (t *writerTable) lockShard(r *Replica) *writerShard {
	shard := &t[r.id%writerShards]
	shard.Lock()
	return shard
}

// summaryOf needs mu, or the shard of a replica without writers.
func summaryOf(r *Replica) summary {
	return summary{r.volume, r.version, r.length, r.state, r.doubt, r.unclean, r.incomplete, len(r.mismatches) > 0, r.broken == r.version, false}
}

// peek returns the replica's summary. It waits for no I/O.
func (r *Replica) peek() summary {
	shard := r.set.writers.lockShard(r)
	defer shard.Unlock()
	if entry, ok := shard.entries[r]; ok {
		return entry.summary
	}
	return summaryOf(r)
}

// inheritSummary has the replica show that of its predecessor until it is unlocked, so that no
// report misses the chunk. Needs mu for writing.
func (t *writerTable) inheritSummary(r, from *Replica) {
	last := from.peek()
	last.borrowed = true
	shard := t.lockShard(r)
	defer shard.Unlock()
	shard.entries[r] = writerEntry{last, shard.entries[r].writers}
}

// publishVolume shows the volume of a replica that is being created. Needs mu for writing.
func (t *writerTable) publishVolume(r *Replica) {
	shard := t.lockShard(r)
	defer shard.Unlock()
	entry := shard.entries[r]
	entry.volume = r.volume
	shard.entries[r] = entry
}

func (t *writerTable) add(r *Replica) {
	shard := t.lockShard(r)
	defer shard.Unlock()
	entry, ok := shard.entries[r]
	if !ok {
		entry.summary = summaryOf(r)
	}
	entry.writers++
	shard.entries[r] = entry
}

// wlock locks mu for writing. Only this file may do that directly.
func (r *Replica) wlock() {
	r.set.writers.add(r)
	r.mu.Lock()
}

func (r *Replica) tryWlock() bool {
	locked := r.mu.TryLock()
	if locked {
		r.set.writers.add(r)
	}
	return locked
}

func (r *Replica) wunlock() {
	shard := r.set.writers.lockShard(r)
	defer shard.Unlock()
	if others := shard.entries[r].writers - 1; others > 0 {
		shard.entries[r] = writerEntry{summaryOf(r), others}
	} else {
		delete(shard.entries, r)
	}
	r.mu.Unlock()
}
