package state

import (
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// MaxEpochs is how many epochs are remembered.
const MaxEpochs = 4096

// BeginEpoch is the first command of a master that starts. Epochs only grow.
type BeginEpoch struct{ Epoch proto.Epoch }

func (*BeginEpoch) Op() Op                     { return OpBeginEpoch }
func (c *BeginEpoch) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *BeginEpoch) fields(f codec) codec     { return f.epoch(&c.Epoch) }

// apply notes a start of the master. Ids of sessions go on behind a gap that is different for each
// start: if this one began with an older copy of the master's folder, no session of now is taken for one that the
// copy does not know.
func (c *BeginEpoch) apply(s *State) Result {
	if c.Epoch <= s.config.Epoch {
		return Result{Kind: proto.OldEpoch}
	}
	s.epochEnds = HistoryOf(s).endedAt(s.previous)
	s.config.Epoch = c.Epoch
	s.sessions.last += proto.SessionID(c.Epoch.Chance())
	s.epochs = append(s.epochs, c.Epoch)
	s.epochs = s.epochs[max(0, len(s.epochs)-MaxEpochs):] // a snapshot may be reading: nothing is moved
	return Result{}
}

// Remembers tells whether a start of the master is one that this state has seen. If it is not, the
// state is an older copy, and others have gone on from it since. Epochs before the first
// that is remembered pass.
func (s *State) Remembers(epoch proto.Epoch) bool {
	if len(s.epochs) == 0 || epoch < s.epochs[0] {
		return epoch <= s.config.Epoch
	}
	_, found := slices.BinarySearch(s.epochs, epoch)
	return found
}
