package agent

import (
	"context"

	"github.com/distrifs/distrifs/internal/background"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// prioritize returns the context for a command, and a function to call at its end. A command in the
// foreground promotes the latest one in the background on the same chunk.
func (s *session) prioritize(ctx context.Context, command *pb.NodeCommand) (_ context.Context, done func()) {
	id := subjectOf(command)
	s.mu.Lock()
	defer s.mu.Unlock()
	if !command.Background {
		if promote := s.promotions[id]; promote != nil {
			close(promote)
			delete(s.promotions, id)
		}
		return ctx, func() {}
	}
	if s.promotions == nil {
		s.promotions = map[proto.ChunkID]chan struct{}{}
	}
	promote := make(chan struct{})
	s.promotions[id] = promote
	return background.Until(ctx, promote), func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.promotions[id] == promote {
			delete(s.promotions, id)
		}
	}
}
