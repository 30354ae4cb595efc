package chain

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/proto"
)

// If a session of an earlier term expires without resuming, its files are unknown. So all files are
// suspects, and each is fenced once, when somebody comes to depend on it: when it is open for
// writing, or a disk cache asks for it. Late writes harm no other reader, and replicas that differ
// report it themselves (unclean, broken).

// settleWait bounds the delay of a reader, which can also do without its disk cache.
const settleWait = 100 * time.Millisecond

// SuspectAllFiles records that an expired session may have been writing any file. Disk caches are
// affected only within its footprint.
func (m *Manager) SuspectAllFiles(written footprint.Footprint) {
	q := &m.fencing
	q.mu.Lock()
	defer q.mu.Unlock()
	q.fenced, q.written = map[proto.InodeID]struct{}{}, q.written.Union(written).Coarsen(footprint.MaxRanges)
}

func (q *fenceQueue) suspectsAll() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.fenced != nil
}

// FenceIfSuspect fences a file once after SuspectAllFiles. Call it when a client has the file open
// for writing, before the client learns any location.
func (m *Manager) FenceIfSuspect(ino proto.InodeID) { m.queueIfSuspect(ino) }

// queueIfSuspect clears a file only after it is queued, so that MayStillChange sees one or the other.
func (m *Manager) queueIfSuspect(ino proto.InodeID) (chunks []proto.ChunkID) {
	q := &m.fencing
	q.mu.Lock()
	fenced := q.fenced // a later SuspectAllFiles replaces the map, and so outlasts this call
	_, done := fenced[ino]
	if q.mu.Unlock(); done || fenced == nil {
		return nil
	}
	chunks = m.queueFile(ino)
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(fenced) >= maxFenceQueue {
		clear(fenced) // fencing twice does no harm
	}
	fenced[ino] = struct{}{}
	return chunks
}

// mayHaveDeadWriter reports whether a suspect may be one of an expired session's files.
func (m *Manager) mayHaveDeadWriter(ino proto.InodeID) bool {
	q := &m.fencing
	q.mu.Lock()
	_, done := q.fenced[ino]
	covered := q.written.Covers(footprint.Written, ino)
	q.mu.Unlock()
	return covered && !done && m.cfg.MayReclaim(ino)
}

// MayStillChange reports whether a dead writer, or the fencing of one, may still change the replicas
// of a file.
func (m *Manager) MayStillChange(ino proto.InodeID) bool {
	if m.mayHaveDeadWriter(ino) {
		return true
	}
	m.fencing.mu.Lock()
	defer m.fencing.mu.Unlock()
	return m.fencing.files[ino] > 0
}

// Settle fences a suspect for which MayStillChange is true, and waits briefly for the outcome.
func (m *Manager) Settle(ctx context.Context, ino proto.InodeID) {
	if m.mayHaveDeadWriter(ino) {
		ctx, cancel := context.WithTimeout(ctx, settleWait)
		defer cancel()
		_ = m.awaitFirstAttempts(ctx, m.queueIfSuspect(ino)) // MayStillChange tells
	}
}
