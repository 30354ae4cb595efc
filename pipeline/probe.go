package pipeline

import (
	"context"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/proto"
)

// A probe tests the network path to a server with frames that need many full-sized packets. It is
// a write and a read of the nil chunk at version 0. The server discards the one and answers
// the other with zeros, without its store and within a budget of their own, so a probe waits for no
// disk.
const probeSize = 64 << 10

// Probe sends a large frame to a server and fetches one. Only chunkservers may probe.
func (c *Client) Probe(ctx context.Context, to Hop) error {
	refused := func(err error) bool { // by the server, which therefore was reached
		kind := proto.KindOf(err)
		return kind != proto.ChainBroken && kind != proto.Unavailable && ctx.Err() == nil
	}
	var both errgroup.Group
	both.Go(func() error {
		if err := c.Write(ctx, &WriteRequest{Data: make([]byte, probeSize), Chain: []Hop{to}}); !refused(err) {
			return err
		}
		return nil
	})
	both.Go(func() error {
		if _, err := c.Read(ctx, ReadRequest{From: to}, make([]byte, probeSize)); !refused(err) {
			return err
		}
		return nil
	})
	return both.Wait()
}

func (h *header) isProbe() bool {
	return h.chunk == uuid.Nil && h.version == 0 && h.id != handshakeID && h.hops == 0 && (h.kind == kindWrite || h.kind == kindRead)
}

// answerProbe answers r if it is a probe, and reports whether it did.
func (r *request) answerProbe() bool {
	if !r.isProbe() {
		return false
	}
	n := 0
	if r.kind == kindRead {
		n, r.buffer = int(r.length), GetBuffer(int(r.length))
		clear(r.buffer.Bytes)
		r.sums = AppendSums(r.sums[:0], r.offset, r.buffer.Bytes)
	}
	r.answer(nil, n)
	return true
}
