package state

import (
	"cmp"
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// When all disks are rolled back, the cluster cannot tell that from a restart, and it issues the
// same log indexes, inode ids and change counters again. But it does so in a new epoch. So the ends of
// the epochs tell whether a position that a client remembers belongs to this history.
//
// The section of a checkpoint:
//
//	91 epoch ends  oldest first: u64 epoch, u64 index of its last command
const (
	sectionEpochEnds uint8 = 91

	epochEndsLevel = proto.FeatureLevel(16)
	maxEpochEnds   = 1024
)

// Position names a command in the log, and the state after it.
type Position struct {
	Epoch proto.Epoch
	Index uint64
}

// History tells which positions the log has.
type History struct {
	Now     Position
	Tracked bool       // the feature level will record where Now's epoch ends
	Ends    []Position // of the recent epochs before, oldest first; read-only
}

// HistoryOf returns the history that has led to a state.
func HistoryOf(s *State) History {
	return History{Position{s.config.Epoch, s.applied}, s.level >= epochEndsLevel, s.epochEnds}
}

// Includes reports whether a state descends from the one at a position, as far as it can tell.
func Includes(s *State, p Position) bool {
	return s.Remembers(p.Epoch) && p.Index <= s.applied && !HistoryOf(s).Lost(p)
}

// Lost reports whether a position is known to lie beyond the end of its epoch.
func (h History) Lost(p Position) bool {
	i, found := slices.BinarySearchFunc(h.Ends, p.Epoch, func(end Position, e proto.Epoch) int { return cmp.Compare(end.Epoch, e) })
	return found && p.Index > h.Ends[i].Index
}

// endedAt returns the ends once the present epoch has ended with a command. The index before that of
// the next BeginEpoch would not do: an election leaves records without a command, and a lost history
// may have had commands there.
func (h History) endedAt(last uint64) []Position {
	if !h.Tracked || h.Now.Epoch == 0 {
		return h.Ends
	}
	ends := append(h.Ends, Position{h.Now.Epoch, last})
	return ends[max(0, len(ends)-maxEpochEnds):] // a snapshot may be reading: nothing is moved
}

func (w *checkpointWriter) epochEnds(t *tables) {
	w.begin(sectionEpochEnds)
	for _, end := range t.epochEnds {
		w.u64(uint64(end.Epoch))
		w.u64(end.Index)
		w.next()
	}
}

func (l *loader) loadEpochEnd() {
	end, last := Position{proto.Epoch(l.u64()), l.u64()}, Position{}
	if n := len(l.epochEnds); n > 0 {
		last = l.epochEnds[n-1]
	}
	inOrder := last.Epoch < end.Epoch && end.Epoch < l.config.Epoch && last.Index <= end.Index && end.Index <= l.applied
	l.check(inOrder && len(l.epochEnds) < maxEpochEnds, "the end of an epoch out of order or range")
	l.epochEnds = append(l.epochEnds, end)
}
