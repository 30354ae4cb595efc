package chunk

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/proto"
)

// A block-level snapshot of a running chunkserver looks exactly like a power loss when it is
// restored. So a server that is being written to keeps advancing the incarnation in its
// superblocks, and the master logs each step from the heartbeats. A snapshot older than the last
// logged step is then recognized like a copy from before a restart (setback.go).
const advanceEvery = 5 * time.Second

// advanced keeps the random part, which shows that both values come from one process.
func advanced(incarnation uint64) uint64 {
	return uint64(proto.Incarnation(incarnation).Next(uint32(incarnation)))
}

// advanceIncarnation takes a step if a replica has changed since the last, and reports whether it
// did. Directories in service are never more than one step apart.
func (s *Store) advanceIncarnation() bool {
	oldest := s.savedIncarnation()
	var inService []*folder
	for _, f := range s.folders {
		if f.writable() != nil {
			continue
		}
		if f.saved() != nil || f.isHanging() {
			return false
		}
		inService, oldest = append(inService, f), min(oldest, f.incarnation.Load())
	}
	if !s.written.Swap(false) {
		return false
	}
	for _, f := range inService {
		err := f.updateSuperblock(func(sb *superblock) { sb.Incarnation = max(sb.Incarnation, advanced(oldest)) })
		if err != nil {
			_ = f.failed("write superblock", f.path, err) // status reports it
			s.written.Store(true)
		}
	}
	return true
}

// advance takes steps until ctx ends, but only while the master answers: a server that is cut off
// must not overtake a copy of itself that was admitted meanwhile.
func (s *session) advance(ctx context.Context) {
	var announced uint64 // heartbeats to be acknowledged before the next step
	for sleepUntil(ctx, time.Now().Add(advanceEvery)) {
		if s.acks.Load() >= announced && s.store.advanceIncarnation() {
			announced = s.beats.Load() + 1
			s.store.changes.kick()
		}
	}
}
