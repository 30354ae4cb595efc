package pipeline

import (
	"context"
	"fmt"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/proto"
)

// ExchangeHistory returns the history of a replica on another chunkserver. A shard first takes over
// add. Only chunkservers may call it, and only in a cluster at feature level 17.
func (c *Client) ExchangeHistory(ctx context.Context, chunk uuid.UUID, version proto.Version, from Hop, add changes.History) (changes.History, error) {
	if err := checkChain([]Hop{from}); err != nil {
		return changes.History{}, err
	}
	h := header{kind: kindHistory, chunk: chunk, version: version, node: from.Node}
	var answer [changes.Size]byte
	call := c.newCall(&h)
	call.hop, call.dst, call.want = from, answer[:], len(answer)
	call.begin(&h, proto.ChunkToken{})
	call.head = add.Append(call.head)
	if err := call.started(c.send(ctx, call, &h, laneBulkRead)); err != nil {
		return changes.History{}, err
	}
	n, err := call.await(ctx)
	if err == nil && n != len(answer) {
		err = proto.E(proto.Malformed, "history", fmt.Sprintf("chunk %s", chunk), "the reply is too short")
	}
	return changes.Decode(answer[:]), err
}

// history fills r's buffer with the answer.
func (s *Server) history(r *request) error {
	if s.options.History == nil {
		return r.refusal(proto.NotSupported, "this server keeps no histories")
	}
	r.conn.passOn(r.ticket)
	h, err := s.options.History(r.chunk, r.version, changes.Decode(r.meta))
	if err != nil {
		return err
	}
	r.buffer = GetBuffer(changes.Size)
	r.sums = append(r.sums[:0], checksum(h.Append(r.buffer.Bytes[:0])))
	return nil
}
