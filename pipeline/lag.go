package pipeline

import (
	"slices"
	"time"

	"github.com/distrifs/distrifs/proto"
)

// A disk that hangs does not end its process, which goes on to give signs of life. A member of a
// chain lags when the others have done their parts of a request and it has not for LagTimeout more:
// however slow all of them are, one that is much slower is as good as failed. Who notices
// breaks the connection that the request, or its answer, is waited for on, and
// the member that lags is named like one that is gone:
//
//   - what is left is to be done here: the connection to the predecessor. Who keeps the disk is told
//     in half that time, and may know by then what is wrong with it
//   - it is to be done below: the connection to the next hop, a quarter of the time later for each
//     hop behind that, which is to have noticed first
//
// The last of a chain cannot compare: its predecessor hangs up on it.

var errLags = proto.E(proto.Timeout, "", "", "replica stalled: write still pending after the rest of the chain finished; check this chunkserver's disk")

// halves are the requests of a shard that have one part left to be done.
type halves []*request

func (h *halves) add(r *request, tick int64) {
	r.since, r.place = tick, len(*h)
	*h = append(*h, r)
}

func (h *halves) remove(r *request) {
	last := len(*h) - 1
	moved := (*h)[last]
	(*h)[r.place], moved.place = moved, r.place
	(*h)[last] = nil
	*h = (*h)[:last]
}

// endLags is the watch's look, every AliveEvery, for members that lag.
func (s *Server) endLags() {
	now := s.ticks.Add(1)
	limit := int64(s.options.LagTimeout / s.options.AliveEvery)
	doubtful := false
	var above, last []*serverConn
	var below []*clientConn
	for i := range s.shards {
		sh := &s.shards[i]
		sh.mu.Lock()
		for _, r := range sh.halves {
			late := now - r.since
			doubtful = doubtful || !r.here && r.hops > 0 && late > limit/2
			switch {
			case late <= limit:
			case !r.here && r.hops == 0:
				last = append(last, r.conn)
			case !r.here:
				above = append(above, r.conn)
			case late > limit+limit*int64(r.hops-1)/4:
				below = append(below, r.lane)
			}
		}
		sh.mu.Unlock()
	}
	for _, c := range below {
		c.fail(errLags)
	}
	for _, c := range above {
		c.fail(errLags)
	}
	if doubtful || slices.ContainsFunc(last, (*serverConn).isClosed) {
		s.options.Lags()
	}
}

// defaultLag is more than disks that are in order differ by, whatever they have to do.
const defaultLag = 5 * time.Second
