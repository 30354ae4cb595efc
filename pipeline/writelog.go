package pipeline

import (
	"slices"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
)

// writeLog records which blocks of a range are written. The shard's mu protects it.
type writeLog struct {
	chunk   uuid.UUID
	offset  uint64
	written []bool // by block from offset
}

func (l *writeLog) record(w *request) {
	if w.chunk != l.chunk {
		return
	}
	for i := range l.written {
		from := l.offset + uint64(i)*proto.BlockSize
		l.written[i] = l.written[i] || w.span().overlaps(span{from, from + proto.BlockSize})
	}
}

// TrackWrites records the writes to some blocks of a chunk, from the block boundary off, that are in
// progress at this server now or arrive before stop is called. stop says for each block whether
// there was one.
//
// All other blocks are stable meanwhile on this replica and on those after it in the chain, because
// their writes pass here, and end here last.
func (s *Server) TrackWrites(chunk uuid.UUID, off uint64, blocks int) (stop func() (written []bool)) {
	sh, log := s.shardOf(chunk), &writeLog{chunk, off, make([]bool, blocks)}
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if o := sh.orders[chunk]; o != nil {
		for w := o.first; w != nil; w = w.next {
			log.record(w)
		}
	}
	sh.logs = append(sh.logs, log)
	return func() []bool {
		sh.mu.Lock()
		defer sh.mu.Unlock()
		sh.logs = slices.DeleteFunc(sh.logs, func(l *writeLog) bool { return l == log })
		return log.written
	}
}
