package pipeline

import (
	"context"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
)

// A write reaches the later of two members only through the earlier one, which learns whether both
// have applied it. So once both refuse a version, they have applied the same writes of it if the
// chunk is quiescent on both, and neither has crashed during a write.

// Quiescent reports whether no write of a chunk is in flight here, and none may have reached only a
// part of the chain from here on.
func (s *Server) Quiescent(chunk uuid.UUID) bool {
	sh := s.shardOf(chunk)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return sh.orders[chunk] == nil
}

// Quiescent is Server.Quiescent on another chunkserver. It reports false if that does not answer.
func (c *Client) Quiescent(ctx context.Context, chunk uuid.UUID, from Hop) bool {
	h := header{kind: kindQuiescent, chunk: chunk, node: from.Node}
	call := c.newCall(&h)
	call.hop = from
	call.begin(&h, proto.ChunkToken{}) // only chunkservers ask
	err := call.started(c.send(ctx, call, &h, laneBulkRead))
	if err == nil {
		_, err = call.await(ctx)
	}
	return err == nil
}

func (s *Server) checkQuiescent(r *request) error {
	if own := s.options.Node; own != nil && r.node != own() || !s.Quiescent(r.chunk) {
		return r.refusal(proto.Busy, "a write may be unfinished")
	}
	return nil
}
