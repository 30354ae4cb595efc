package repair

import (
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// counter names something that scans count. Some kinds have one for each policy, rank or the like.
type counter struct {
	kind counterKind
	of   uint32
}

type counterKind uint8

const (
	// These are about committed chunks.
	chunksOfPolicy counterKind = iota
	unmetOfPolicy
	convertingOfPolicy
	convertingBytes
	chunksOfVerdict // but Meets
	codedOfVerdict
	missingKept // not shared

	chunksToLeave // by chunkserver
	workOfRank
	workMoves
	workBytes
	postponedRepairs // that have the space, but wait for writers or for the end of safe mode
	pausedOfKind
	starvedBytes
	starvedBytesFor // by chunkserver that could take them if it had space

	irregularChunks // see registry.Sift
	awaitingChunks  // regular, but not as their policy wants them
)

type entry struct {
	counter
	amount uint64
}

// findings are the counts of one region. A healthy region has one for each policy.
type findings []entry

func (f *findings) add(kind counterKind, of uint32, amount uint64) {
	for i := range *f {
		if e := &(*f)[i]; e.counter == (counter{kind, of}) {
			e.amount += amount
			return
		}
	}
	if amount > 0 {
		*f = append(*f, entry{counter{kind, of}, amount})
	}
}

// ledger keeps what the last visit to each region has found, and the sums.
type ledger struct {
	regions []findings
	totals  map[counter]uint64 // without zeros

	irregular, awaiting regionSet
	work                [ranks]regionSet
	missingShared       map[uint32][]proto.ChunkID // by region
	missingChanges      uint64                     // of missingShared
}

func newLedger() ledger {
	return ledger{totals: map[counter]uint64{}, missingShared: map[uint32][]proto.ChunkID{}}
}

func (l *ledger) total(kind counterKind, of uint32) uint64 { return l.totals[counter{kind, of}] }

// setOf returns the set of the regions that have a counter, or nil if none is kept.
func (l *ledger) setOf(c counter) *regionSet {
	switch c.kind {
	case irregularChunks:
		return &l.irregular
	case awaitingChunks:
		return &l.awaiting
	case workOfRank:
		return &l.work[c.of]
	}
	return nil
}

// settled reports whether a region's findings stay as they are until a change is reported.
func (l *ledger) settled(region uint32) bool {
	return int(region) < len(l.regions) && !l.irregular.Has(region) && !l.awaiting.Has(region)
}

// record replaces a region's findings with copies of these, and reports whether they differ.
func (l *ledger) record(region uint32, found findings, missingShared []proto.ChunkID) (differ bool) {
	if !slices.Equal(l.missingShared[region], missingShared) {
		l.missingChanges++
		if l.missingShared[region] = slices.Clone(missingShared); len(missingShared) == 0 {
			delete(l.missingShared, region)
		}
	}
	l.regions = append(l.regions, make([]findings, max(0, int(region)+1-len(l.regions)))...)
	if slices.Equal(l.regions[region], found) {
		return false
	}
	for _, e := range l.regions[region] {
		if l.totals[e.counter] -= e.amount; l.totals[e.counter] == 0 {
			delete(l.totals, e.counter)
		}
		if set := l.setOf(e.counter); set != nil {
			set.Put(region, false)
		}
	}
	for _, e := range found {
		l.totals[e.counter] += e.amount
		if set := l.setOf(e.counter); set != nil {
			set.Put(region, true)
		}
	}
	l.regions[region] = slices.Clone(found)
	return true
}

// backlog sums up the work that can start.
func (l *ledger) backlog() (b backlog) {
	for rank := range uint32(ranks) {
		b.chunks += l.total(workOfRank, rank)
	}
	for kind := range b.paused {
		b.paused[kind] = l.total(pausedOfKind, uint32(kind))
	}
	b.moves, b.bytes = l.total(workMoves, 0), l.total(workBytes, 0)
	return b
}
