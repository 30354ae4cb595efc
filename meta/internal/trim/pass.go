package trim

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/slots"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	stepEvery  = time.Second   // a pass takes store.ScanBatch chunks in each step
	passEvery  = 6 * time.Hour // if nothing asks for one
	restFactor = 10            // or so many times its duration, so that an idle cluster's work is bounded
	// settleTime exceeds the interval at which clients commit open files, so that a file that is being
	// appended to is seen to grow, and keeps its lease.
	settleTime = 3 * time.Second
	// A trim reads the rest of the chunk twice, so a tail stays if it is below this part of the rest.
	leastGain = 256
	parallel  = 4
)

var retryDelay = backoff.Policy{Min: time.Second, Max: 15 * time.Second}

// candidate is a chunk that may be longer than it needs to be.
type candidate struct {
	state.Chunk
	length uint64 // that its places need, as far as the pass has seen
}

func (c *candidate) limit() uint64 { return c.length + c.length/leastGain }

// Run makes passes until ctx ends.
func (t *Trimmer) Run(ctx context.Context) {
	var seen uint64
	var due time.Time
	failures := 0
	syncx.Every(ctx, stepEvery, nil, func() {
		var shrinks uint64
		t.cfg.Store.Read(func(st *state.State) { shrinks = st.Shrinks() })
		if shrinks == seen && t.cfg.Now().Before(due) || !t.mayRun() {
			return
		}
		began := t.cfg.Now()
		if seen = shrinks; t.pass(ctx) {
			due, failures = t.cfg.Now().Add(max(passEvery, restFactor*t.cfg.Now().Sub(began))), 0
		} else {
			due, failures = t.cfg.Now().Add(retryDelay.Delay(failures)), failures+1
		}
	})
}

// pass reports whether it has left no tail.
func (t *Trimmer) pass(ctx context.Context) (complete bool) {
	shared := t.sharedLengths(ctx)
	complete = true
	var buffer []candidate // some megabytes, which each step would otherwise grow under the store's lock
	for from := uint32(1); ; {
		batch, next, known := t.list(buffer[:0], from, shared)
		buffer, complete = batch, t.trimAll(ctx, batch) && known && complete
		if from = next; from == 0 {
			return complete
		}
		if syncx.Sleep(ctx, stepEvery) != nil {
			return false
		}
	}
}

// sharedLengths returns the bytes that each shared chunk needs, by its slot. The state changes
// meanwhile, so these are estimates.
func (t *Trimmer) sharedLengths(ctx context.Context) *slots.Table[uint32] {
	lengths := &slots.Table[uint32]{}
	t.cfg.Store.EachReference(ctx, func(st *state.State, id proto.ChunkID, p state.Place) {
		lengths.Set(id.Slot(), max(lengths.Get(id.Slot()), uint32(st.LengthAt(p))))
	})
	return lengths
}

// list appends the chunks of one step that are not needed whole, and returns the slot of the next
// step or 0. known is false if one has become shared since sharedLengths.
func (t *Trimmer) list(batch []candidate, from uint32, shared *slots.Table[uint32]) (_ []candidate, next uint32, known bool) {
	known = true
	t.cfg.Store.Read(func(st *state.State) {
		count, size := 0, st.Config().ChunkSize
		st.EachChunk(from, func(chunk state.Chunk) bool {
			c, slot := candidate{Chunk: chunk}, chunk.ID.Slot()
			if count++; count > store.ScanBatch {
				next = slot
				return false
			}
			switch {
			case !c.Committed || c.IsShard():
				return true
			case c.References == 0:
				c.length = st.LengthAt(state.PlaceOf(c.ID))
			default:
				c.length = uint64(shared.Get(slot))
			}
			if known = known && c.length > 0; c.length > 0 && c.limit() < size {
				batch = append(batch, c)
			}
			return true
		})
	})
	return batch, next, known
}

// trimAll reports whether none of the chunks has a tail any more.
func (t *Trimmer) trimAll(ctx context.Context, batch []candidate) bool {
	batch, before := t.withTails(ctx, batch)
	if len(batch) == 0 {
		return before
	}
	if syncx.Sleep(ctx, settleTime) != nil {
		return false
	}
	batch, after := t.withTails(ctx, batch)
	var ids []proto.ChunkID
	for _, c := range batch {
		ids = append(ids, c.ID)
	}
	places := t.cfg.Store.Places(ctx, ids)
	var failed atomic.Bool
	syncx.Each(batch, parallel, func(_ int, c candidate) {
		if err := t.trim(ctx, c, places[c.ID]); err != nil {
			failed.Store(true)
			t.cfg.Log.Debug("cannot free the tail of a chunk yet", "chunk", c.ID, "error", err)
		}
	})
	return before && after && !failed.Load()
}

// withTails keeps the chunks that have a tail worth freeing. all is false if a chunkserver did not answer.
func (t *Trimmer) withTails(ctx context.Context, batch []candidate) (found []candidate, all bool) {
	queries := map[proto.NodeID]*pb.FindTails{}
	for _, c := range batch {
		for _, node := range c.Chain {
			if queries[node] == nil {
				queries[node] = &pb.FindTails{}
			}
			q := queries[node]
			q.Chunks, q.Lengths = append(q.Chunks, uint64(c.ID)), append(q.Lengths, c.limit())
		}
	}
	var mu sync.Mutex
	long := map[proto.ChunkID]bool{}
	all = true
	syncx.Each(slices.Sorted(maps.Keys(queries)), 4*parallel, func(_ int, node proto.NodeID) {
		tails, err := t.cfg.Commands.FindTails(ctx, node, queries[node])
		mu.Lock()
		defer mu.Unlock()
		all = all && err == nil
		for _, id := range tails {
			long[proto.ChunkID(id)] = true
		}
	})
	return slices.DeleteFunc(batch, func(c candidate) bool {
		return !long[c.ID] && (!c.Coded() || c.Coding.Length <= c.limit())
	}), all
}
