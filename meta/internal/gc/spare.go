package gc

import (
	"context"
	"maps"
	"sync"

	"github.com/distrifs/distrifs/proto"
)

// spared holds the orphans that are being restored from the trash. Its mutex is a leaf.
type spared struct {
	mu     sync.Mutex
	inodes map[proto.InodeID]int
	round  chan struct{} // closed when the running round ends; nil: none is running
}

// Spare keeps the Reaper off an inode until release is called, so that it can get a name again. A
// round that has chosen it already would otherwise drop its new leases, or free it although it has
// been opened and removed once more. So Spare waits for the running round.
func (r *Reaper) Spare(ctx context.Context, ino proto.InodeID) (release func(), err error) {
	s := &r.spared
	s.mu.Lock()
	if s.inodes == nil {
		s.inodes = map[proto.InodeID]int{}
	}
	s.inodes[ino]++
	round := s.round
	s.mu.Unlock()
	release = func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.inodes[ino]--; s.inodes[ino] == 0 {
			delete(s.inodes, ino)
		}
	}
	if round != nil {
		select {
		case <-round:
		case <-ctx.Done():
			release()
			return nil, ctx.Err()
		}
	}
	return release, nil
}

// beginRound returns the inodes that a round must pass over.
func (s *spared) beginRound() (inodes map[proto.InodeID]int, end func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.round = make(chan struct{})
	return maps.Clone(s.inodes), func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		close(s.round)
		s.round = nil
	}
}
