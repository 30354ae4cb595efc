package pipeline

import (
	"encoding/binary"

	"github.com/distrifs/distrifs/internal/changes"
)

// The head of a chain gives each write its stamp, and passes that on, so that all replicas record the
// same history. Stamps begin at feature level 17, whose chunkservers all know the flag.

const stampSize = 8

// stampBytes is the length of the stamp in meta.
func (h *header) stampBytes() int {
	if h.flags&flagStamped == 0 {
		return 0
	}
	return stampSize
}

// takeStamp removes the stamp, if any, from the start of meta.
func (r *request) takeStamp(meta []byte) (rest []byte) {
	if r.stampBytes() == 0 {
		return meta
	}
	r.stamp = min(changes.Stamp(binary.LittleEndian.Uint64(meta)), changes.MaxStamp)
	r.flags &^= flagStamped
	return meta[stampSize:]
}

// stamp gives a write or zero the present stamp, unless it has that of its head.
func (s *Server) stamp(r *request) {
	if r.stamp == 0 && r.kind != kindSync && s.options.Stamp != nil {
		r.stamp = s.options.Stamp()
	}
}
