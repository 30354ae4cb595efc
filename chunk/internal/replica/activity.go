package replica

import (
	"fmt"
	"reflect"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// activity is the state that a replica needs only while it is in use. All idle replicas share one
// zero value, which keeps them small: any field may be read under replica.mu, but only an active
// replica's may be written. A replica with an open file is always active.
type activity struct {
	used  atomic.Bool  // since the cache's hand last passed
	pins  atomic.Int32 // users of file without mu; raised and lowered with mu held
	waits disk.Waits   // of reads

	syncs, compactSyncs datadir.SyncGate // every sync of the named file goes through one: see gate
	neverSynced         atomic.Bool      // created by this process, and no sync of it has begun

	temp       string                  // path of its temporary file; empty once it has its name
	file       disk.File               // nil: not open
	replaced   disk.File               // its compact file after an expansion, while that is pinned
	table      chunkfile.ChecksumTable // while open; correct even when stale
	withheld   chunkfile.ChecksumTable // not nil: the file lacks entries from recovery; the table while closed
	mismatches []mismatch              // the torn blocks, in order; see torn.go
	charged    int64                   // bytes of the table that the cache counts
	verifiers  int                     // verifications and moves, which rely on writes never being reset

	stale          bool             // the table or footer on disk lags memory: a write of it failed
	torn           bool             // recovery has to run when the file is opened
	fresh          bool             // the name is not known to be durable
	fence          proto.Version    // lower versions are refused: it is being resynced to this one
	broken         proto.Version    // at which a write was applied here and failed elsewhere; 0: none
	twin           proto.Version    // of which a second file may exist, so that writes are refused; 0: none
	successor      *Replica         // that it has become by a move to another volume
	writes         uint64           // counts writes
	synced         uint64           // value of writes at the last sync
	mark           datadir.SyncMark // see syncMark; 0: none
	marked         uint64           // value of writes when mark was taken
	markedFlushes  uint64           // value of Volume.flushes then
	unsyncedBytes  int64            // see setUnsyncedBytes
	durableVersion proto.Version    // the version that the last sync has made durable; 0: none did
	lastWrite      time.Time        // end of the last write
	proof          proofState       // of its length; see proof.go
	count          writeCount       // while open; see unverified.go
	growth         appendPattern    // whether it is a log
	sequential     dirtyRange       // awaits write-back

	history changes.History         // as in the footer, or ahead of it during a write
	tag     [chunkfile.TagSize]byte // as in the footer page, which has the history after it
}

var noActivity = new(activity)

// activate needs mu for writing.
func (r *Replica) activate() {
	if r.activity == noActivity {
		r.activity = new(activity)
	}
}

// deactivate frees the activity unless it holds something that matters. Needs mu for writing.
func (r *Replica) deactivate() {
	inUse := r.file != nil || r.pins.Load() > 0 || r.verifiers > 0 || r.sequential.waiting
	if !inUse && r.atRest() && r.fence <= r.version && r.broken != r.version && r.twin < max(r.version, 1) {
		r.activity = noActivity
	}
}

// atRest reports whether the replica is outside a dirty interval and its file agrees with memory.
// Needs mu.
func (r *Replica) atRest() bool {
	return r.state == present && r.lost.Load() == nil && r.flags&chunkfile.FlagWriting == 0 &&
		!r.stale && !r.torn && !r.fresh && r.writes == r.synced
}

// corruption remembers the first block of a replica that could not be read as it was written.
type corruption struct{ blockPlusOne atomic.Int32 }

// Load reports whether there is such a block.
func (c *corruption) Load() bool { return c.blockPlusOne.Load() != 0 }

func (c *corruption) note(block int64) (first bool) {
	return c.blockPlusOne.CompareAndSwap(0, int32(block)+1)
}

func (c *corruption) first() (block int64, ok bool) {
	n := c.blockPlusOne.Load()
	return int64(n) - 1, n != 0
}

func (c *corruption) clear() { c.blockPlusOne.Store(0) }

// CheckIdleState returns an error if the state that all idle replicas share was written to, which
// is a bug. Tests call it when they end.
func CheckIdleState() error {
	if !reflect.ValueOf(noActivity).Elem().IsZero() {
		return fmt.Errorf("the activity that idle replicas share was written to: %+v", noActivity)
	}
	return nil
}
