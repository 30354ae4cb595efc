package reconcile

import (
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A restored file has the size and the chunks of the backup. It is the file of that time unless bytes
// within that size have changed since, which the histories of the replicas and shards tell (package
// changes). Such chunks are marked in step 2, or in step 3 if only a late chunkserver has them.
//
// Even a chunk that was only overwritten is marked, because a truncation or a write to a new chunk
// may have come first and left no trace on it.

const (
	marksPerRecord = 4096
	releaseEvery   = 10 * time.Second
)

// evidence is what became of a chunk after the backup. The zero value means nothing.
type evidence struct {
	overwritten bool
	from        uint64 // no byte before this offset was
	extended    bool
	replaced    bool // it is a clone of something that came to its place after the backup

	// The longest replica of the newest version, among those that may have lost their ends without
	// a trace in their histories.
	version proto.Version
	length  uint64
	unclean bool
}

func (e evidence) with(other evidence) evidence {
	if other.overwritten && (!e.overwritten || other.from < e.from) {
		e.overwritten, e.from = true, other.from
	}
	e.extended, e.replaced = e.extended || other.extended, e.replaced || other.replaced
	if other.version > e.version || other.version == e.version && other.length > e.length {
		e.version, e.length, e.unclean = other.version, other.length, other.unclean
	}
	return e
}

// intact returns how many bytes at the start of the chunk a place can rely on.
func (e evidence) intact(need state.Need) uint64 {
	intact := uint64(math.MaxUint64)
	if e.replaced || e.extended && need.Sparse || e.overwritten && need.Growing {
		return 0
	}
	if e.overwritten {
		intact = e.from
	}
	if e.version != 0 && e.length < need.Written {
		intact = min(intact, e.length)
	}
	return intact
}

// witness reads the histories that one chunkserver reports.
type witness struct {
	cutoff     state.Cutoff
	restored   proto.Epoch // the latest restore
	reconciled proto.Epoch // the last one that all its directories took part in
}

func (r *Reconciler) witnessOf(st *state.State, req *pb.RegisterDataNodeRequest) witness {
	w := witness{state.ChangesOf(st).Cutoff(), r.restored.Epoch, proto.Epoch(req.Restored.GetEpoch())}
	if seen := req.Position; w.cutoff.Index != 0 && seen.GetIndex() > w.cutoff.Index && proto.Epoch(seen.GetEpoch()) < w.restored {
		w.cutoff.Since--
	}
	return w
}

// ofHistory interprets a history. renamed says that the log knows the chunk by another id.
func (w witness) ofHistory(encoded []byte, renamed, quarantined bool) (e evidence) {
	h, since := changes.Decode(encoded), w.cutoff.Since
	if h.Last() >= changes.StampAt(w.restored, 0) { // it has been in use since this restore
		return e
	}
	if unjudged := quarantined || w.reconciled < w.cutoff.Previous; unjudged && h.Last() < changes.StampAt(w.cutoff.Previous, 0) {
		since = min(since, w.cutoff.Oldest) // it may be of a history that an earlier restore gave up
	}
	since = max(since, 1)
	from, overwritten := h.OverwrittenSince(since)
	return evidence{overwritten: overwritten, from: uint64(from), extended: h.Extended >= since, replaced: renamed && h.Earlier >= since}
}

// ofReplica interprets a replica of the chunk c, which is zero for a clone that the log lacks.
func (w witness) ofReplica(replica *pb.ReplicaState, c state.Chunk) evidence {
	renamed, version := uint64(c.ID) != replica.Chunk, proto.Version(replica.Version)
	e := w.ofHistory(replica.History, renamed, replica.Quarantined)
	mayBeTrimmed := w.cutoff.Since == 0 && (renamed || version > c.Version)
	if !replica.Corrupt && version >= c.Version && (mayBeTrimmed || replica.Unclean) {
		e.version, e.length, e.unclean = version, replica.Length, !mayBeTrimmed
	}
	return e
}

// ofLateReplica is ofReplica in step 3. Its version may have been adopted by now, and another
// chunkserver may yet return with the end that it lacks, so only a missing history makes its length count.
func (w witness) ofLateReplica(replica *pb.ReplicaState, c state.Chunk) evidence {
	e := w.ofHistory(replica.History, uint64(c.ID) != replica.Chunk, replica.Quarantined)
	if w.cutoff.Since == 0 && !replica.Corrupt && proto.Version(replica.Version) == c.Version && c.Version > health.FirstVersion {
		e.version, e.length = c.Version, replica.Length
	}
	return e
}

// ofShard interprets a shard that the log does not know.
func (w witness) ofShard(found *pb.FoundShard, s foundShard) evidence {
	e := w.ofHistory(found.History, uint64(s.chunk) != found.Coding.Chunk, false)
	if w.cutoff.Since == 0 {
		e.version, e.length = s.version, s.length
	}
	return e
}

func (p *report) note(o owner, e evidence) {
	if e != (evidence{}) {
		p.evidence[o] = p.evidence[o].with(e)
	}
}

// evidenceOf combines the reports of step 1 about one chunk.
func (r *Reconciler) evidenceOf(o owner) (e evidence) {
	for _, p := range r.reports {
		e = e.with(p.evidence[o])
	}
	return e
}

// markReported is the part of step 2 for changed chunks. It follows all adoptions.
func (r *Reconciler) markReported() (marked int, err error) {
	all, mayRaise := map[proto.ChunkID]evidence{}, true
	for _, p := range r.reports {
		mayRaise = mayRaise && p.levels.Max >= state.ChangesLevel
		for o, e := range p.evidence {
			if e.unclean && r.held.Has(o.chunk.Slot()) { // a clean replica has what this one lost
				e.version = 0
			}
			if o.tag.IsZero() {
				all[o.chunk] = all[o.chunk].with(e)
			}
		}
	}
	return r.mark(all, mayRaise)
}

// mark logs the marks that follow from evidence. That takes a feature level which the backup may lack.
func (r *Reconciler) mark(all map[proto.ChunkID]evidence, mayRaise bool) (marked int, err error) {
	var marks []state.ChangedChunk
	ids := slices.Sorted(maps.Keys(all))
	places := r.cfg.Store.Places(context.Background(), ids)
	for _, id := range ids {
		r.cfg.Store.Read(func(st *state.State) {
			if intact, changed := judge(all[id], needsOf(st, id, places[id])); changed {
				marks = append(marks, state.ChangedChunk{Chunk: id, Intact: intact})
			}
		})
	}
	if len(marks) > 0 && r.cfg.Store.FeatureLevel() < state.ChangesLevel {
		// A history proves that the cluster had reached the level, if only after the backup.
		hasHistory := func(m state.ChangedChunk) bool { e := all[m.Chunk]; return e.overwritten || e.extended || e.replaced }
		if !mayRaise && !slices.ContainsFunc(marks, hasHistory) {
			for _, mark := range marks {
				r.cfg.Log.WarnContext(event.Says("chunk {chunk} lost its end after the backup, and reads as zeros there"),
					"the feature level keeps the master from withholding a changed chunk: check its file", "chunk", mark.Chunk)
			}
			return 0, nil
		}
		if _, err := r.cfg.Store.Propose(&state.RaiseFeatureLevel{Level: state.ChangesLevel}); err != nil {
			return 0, err
		}
	}
	for batch := range slices.Chunk(marks, marksPerRecord) {
		if _, err := r.cfg.Store.Propose(&state.MarkChanged{Chunks: batch}); err != nil {
			return 0, err
		}
	}
	return len(marks), nil
}

// needsOf returns the needs of all places of a chunk. If those have changed, it assumes the worst.
func needsOf(st *state.State, id proto.ChunkID, places []state.Place) (needs []state.Need) {
	c, _ := st.Chunk(id)
	if !c.Committed {
		return nil
	}
	if _, complete := st.UseOf(id, places); !complete {
		return []state.Need{{Bytes: st.Config().ChunkSize, Sparse: true}}
	}
	if c.References == 0 {
		places = []state.Place{state.PlaceOf(id)}
	}
	for _, p := range places {
		needs = append(needs, state.ChangesOf(st).NeedAt(p))
	}
	return needs
}

// judge reports whether a chunk needs a mark, and with which state.ChangedChunk.Intact.
func judge(e evidence, needs []state.Need) (intact uint32, changed bool) {
	least, spares := uint64(math.MaxUint64), false
	for _, need := range needs {
		if reliable := e.intact(need); need.Bytes > reliable {
			least, changed = min(least, reliable), true
		} else {
			spares = true
		}
	}
	if changed && spares {
		intact = uint32(least)
	}
	return intact, changed
}

// releaseMarks removes each mark once the files that it withholds are gone, while shorter ones keep
// the chunk. It runs until ctx ends.
func (r *Reconciler) releaseMarks(ctx context.Context) {
	seen := uint64(math.MaxUint64)
	syncx.Every(ctx, releaseEvery, nil, func() {
		shrinks, intact := seen, map[proto.ChunkID]uint32{}
		r.cfg.Store.Read(func(st *state.State) {
			if shrinks = st.Shrinks(); shrinks != seen {
				for _, mark := range state.ChangesOf(st).PartlyChanged() {
					intact[mark.Chunk] = mark.Intact
				}
			}
		})
		ids := slices.Sorted(maps.Keys(intact))
		places := r.cfg.Store.Places(ctx, ids)
		ids = slices.DeleteFunc(ids, func(id proto.ChunkID) (withholds bool) {
			r.cfg.Store.Read(func(st *state.State) {
				_, withholds = judge(evidence{overwritten: true, from: uint64(intact[id])}, needsOf(st, id, places[id]))
			})
			return withholds
		})
		for batch := range slices.Chunk(ids, marksPerRecord) {
			if _, err := r.cfg.Store.Propose(&state.AcceptChanged{Chunks: batch}); err != nil {
				return
			}
		}
		seen = shrinks
	})
}
