package replica

import (
	"context"
	"errors"
	"os"
	"sync"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/index"
	"github.com/distrifs/distrifs/internal/syncx"
)

// A replica gets an index entry in the background, once it has been idle for a while. New and busy
// replicas have none, so writing them costs nothing extra, and a start reads their footers. Only
// the first change of an indexed replica waits for a sync of the index.
const (
	defaultIndexAfter = 30 * time.Second
	indexChecks       = 6       // checks of the backlog's size per round
	indexBacklogLimit = 1 << 14 // with this many waiting, replicas are indexed once synced
	indexSlack        = 16      // times Options.Together: superseded records that are always tolerated
)

// indexState is a replica's relation to the index of its directory.
type indexState uint8

const (
	unindexed  indexState = iota // it has no entry, and gets none before its footer is written
	backlogged                   // it waits for an entry
	flushing                     // it gets an entry unless its footer changes first
	indexed                      // it may have an entry
)

// entry needs mu.
func (r *Replica) entry() index.Record {
	return index.Record{Id: r.id, Version: r.version, Length: uint32(r.length), Flags: r.flags}
}

// unindex revokes the replica's entry, if any. Needs mu for writing.
func (r *Replica) unindex() {
	if r.indexing == indexed {
		r.volume.index.Revoke(r.id)
	}
	r.indexing = unindexed
}

// reindex revokes the replica's entry, if any, and has it wait for a new one. Needs mu for writing.
func (r *Replica) reindex() {
	if r.indexing != backlogged {
		r.unindex()
		r.indexing = backlogged
		r.volume.backlog.add(r)
	}
}

// revokeBad makes the next start read the file of a damaged replica, which an operator may have
// replaced by then. Needs mu.
func (r *Replica) revokeBad() {
	if r.indexing == indexed {
		r.volume.index.Revoke(r.id)
	}
}

// backlog holds the replicas of a volume that wait for an index entry. Its mutex is a leaf.
type backlog struct {
	mu  sync.Mutex
	set map[*Replica]struct{}
}

func (b *backlog) add(r *Replica) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.set == nil {
		b.set = map[*Replica]struct{}{}
	}
	b.set[r] = struct{}{}
}

func (b *backlog) size() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.set)
}

func (b *backlog) take() (taken map[*Replica]struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	taken, b.set = b.set, nil
	return taken
}

// MaintainIndex keeps the volume's index up to date until ctx ends. after is the idle time after
// which a replica gets an entry; 0 selects the default.
func (vol *Volume) MaintainIndex(ctx context.Context, after time.Duration) {
	if after <= 0 {
		after = defaultIndexAfter
	}
	for check := 1; syncx.SleepUntil(ctx, time.Now().Add(after/indexChecks)); check++ {
		switch {
		case vol.set.identity.Membership() == nil: // the master has not answered yet
			continue
		case vol.backlog.size() >= indexBacklogLimit && vol.index.Writable():
			vol.updateIndex(0)
		case check%indexChecks == 0:
			vol.rebuildIndex(ctx)
			vol.updateIndex(after)
		}
		vol.index.Compact(2*vol.replicas.Load()+int64(vol.set.batchSize)*indexSlack, int64(vol.set.identity.Layout()))
	}
}

// updateIndex adds entries for the replicas that have had no write for idle. That takes a sync of
// the filesystem, which a few replicas are not worth. Calls for one volume must not overlap.
func (vol *Volume) updateIndex(idle time.Duration) {
	x := vol.index
	defer x.Flush()
	var due []*Replica
	for r := range vol.backlog.take() {
		if !r.tryWlock() {
			vol.backlog.add(r)
			continue
		}
		switch {
		case r.indexing != backlogged:
		case r.atRest() && !r.corrupt.Load() && !r.unconfirmed && time.Since(r.lastWrite) >= idle:
			r.indexing, due = flushing, append(due, r)
		default:
			vol.backlog.add(r)
		}
		r.wunlock()
	}
	durable := len(due) >= vol.set.batchSize && vol.index.Writable() && x.FlushFooters(int64(vol.set.identity.Layout()))
	for _, r := range due {
		r.wlock()
		switch {
		case r.indexing != flushing:
		case durable && !r.knownBad():
			r.indexing = indexed
			x.Add(r.entry())
		default:
			r.reindex()
		}
		r.wunlock()
	}
}

// rebuildIndex puts all replicas of a directory into the backlog after its index was discarded.
func (vol *Volume) rebuildIndex(ctx context.Context) {
	if !vol.index.Writable() || !vol.index.TakeIncomplete() {
		return
	}
	for _, r := range vol.set.All() {
		if ctx.Err() != nil {
			return
		}
		if !vol.Holds(r) {
			continue
		}
		r.wlock()
		if r.state == present && r.indexing == indexed {
			if _, err := r.confirm(); datadir.IsShortage(err) {
				vol.index.MarkIncomplete()
			} else {
				r.reindex()
			}
		}
		r.wunlock()
	}
}

var errIndexWrong = errors.New("a chunk file differs from its index entry")

// confirm compares a replica that was loaded from the index with its file, before its first use.
// They differ only if something else has changed the file. The file is then the truth, but may be
// an old copy, so the replica becomes unclean. Needs mu for writing.
func (r *Replica) confirm() (changed bool, err error) {
	if !r.unconfirmed || r.state != present || r.lost.Load() != nil {
		return false, nil
	}
	file, err := r.openRaw(os.O_RDONLY)
	if err != nil {
		return false, err
	}
	f, err := r.readFooter(file)
	_ = file.Close() // nothing was written
	if err != nil {
		return false, r.loseUnlessShortage(err)
	}
	r.unconfirmed, r.compact = false, f.Compact
	if f.Version == r.version && f.Length == r.length && f.Flags == r.flags {
		return false, nil
	}
	r.volume.Log().Error(errIndexWrong.Error(), "chunk", r.id, "version", f.Version, "indexed_version", r.version)
	r.volume.index.Discard(errIndexWrong)
	r.activate()
	r.version, r.length, r.flags = f.Version, f.Length, f.Flags
	r.unclean, r.incomplete, r.torn = true, true, f.Flags&chunkfile.FlagWriting != 0
	r.set.changes.Note(r.id, true)
	return true, r.markUncleanLocked(Copied | Doubt(f.Flags&chunkfile.FlagsOfCopy))
}
