package repair

import (
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/meta/state"
)

// Census counts the committed chunks that lack replicas.
type Census struct{ UnderReplicated, Missing uint64 }

// Add counts a chunk that has good replicas of the wanted number. A replica on a chunkserver that is
// still reporting is not held against it. Add returns true if the chunk is committed and complete.
func (n *Census) Add(nodes *registry.Registry, c state.Chunk, good, wanted int) (complete bool) {
	if !c.Committed || good >= wanted {
		return c.Committed
	}
	switch reporting, expected := nodes.Unreported(c); {
	case good+reporting+expected == 0:
		n.Missing++
	case good+reporting < wanted:
		n.UnderReplicated++
	}
	return false
}

// Census returns the counts of the latest scan, if one has finished in this term.
func (s *Scheduler) Census() (census Census, known bool) {
	s.queue.mu.Lock()
	defer s.queue.mu.Unlock()
	if s.queue.backlog.census == nil {
		return Census{}, false
	}
	return *s.queue.backlog.census, true
}
