package pipeline

import (
	"context"

	"github.com/distrifs/distrifs/internal/background"
)

// Requests of background work wait at the server for their disk's turn. Such reads have a lane and
// a budget of their own, so that no others wait behind them.

// readLane returns the lane for a read that would take the given one in the foreground.
func readLane(ctx context.Context, lane int) int {
	if background.Is(ctx) {
		return laneBackground
	}
	return lane
}

// markBackground sets the flag on a request that may have it.
func (h *header) markBackground(ctx context.Context) {
	h.flags &^= flagBackground
	if h.mayBeBackground() && background.Is(ctx) {
		h.flags |= flagBackground
	}
}

func (h *header) mayBeBackground() bool {
	return h.kind == kindRead || h.kind == kindHashes || h.kind == kindWrite && h.hops == 0
}

// pace precedes the store's part of a request, and end follows it.
func (s *Server) pace(r *request) (end func()) {
	if r.flags&flagBackground == 0 || s.options.Pace == nil {
		return func() {}
	}
	r.conn.passOn(r.ticket)
	return s.options.Pace(background.With(s.ctx), r.chunk, int(r.length))
}
