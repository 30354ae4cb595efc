package writeback

import (
	"encoding/binary"
	"maps"
	"slices"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Changes are the change counters of an operation's inodes after it, which a recovery needs.
type Changes [4]uint64

const changesSize = len(Changes{}) * 8

func inodesOf(op *pb.ChangeBehind) Changes {
	return Changes{op.Inode, op.Parent, op.NewParent, op.Replaced}
}

// ChangesOf looks up the Changes of an operation.
func ChangesOf(op *pb.ChangeBehind, change func(proto.InodeID) uint64) (after Changes) {
	for i, ino := range inodesOf(op) {
		if ino != 0 {
			after[i] = change(proto.InodeID(ino))
		}
	}
	return after
}

// journal mirrors the queue for the successor of a crashed mount. It is guarded by Queue.mu, and its
// zero value does nothing.
type journal struct {
	table, failed *succession.Table

	session uint64
	pending []succession.Ref // oldest first
	dropped []succession.Ref // they have left the queue, and are not recovered or reported yet
	buffer  []byte
}

func (j *journal) add(sequence uint64, op *pb.ChangeBehind, after Changes) {
	if j.table == nil {
		return
	}
	data := j.buffer[:0]
	for _, change := range after {
		data = binary.NativeEndian.AppendUint64(data, change)
	}
	data, _ = protobuf.MarshalOptions{}.MarshalAppend(data, op) // it has no text that could be invalid
	j.buffer = data
	for offset := 0; offset < len(data); {
		r := j.table.Reserve()
		if r == 0 { // HasRoom keeps half of the table free
			return
		}
		j.table.Set(r, succession.QueuedSession, j.session)
		j.table.Set(r, succession.QueuedOffset, uint64(offset))
		j.table.Set(r, succession.QueuedLength, uint64(len(data)))
		offset += copy(j.table.Bytes(r, succession.QueuedBytes), data[offset:])
		j.table.Set(r, succession.Key, sequence)
		j.pending = append(j.pending, r)
	}
}

// trim frees the operations up to a sequence number.
func (j *journal) trim(sequence uint64) {
	for len(j.pending) > 0 && j.table.Get(j.pending[0], succession.Key) <= sequence {
		j.table.Free(j.pending[0])
		j.pending = j.pending[1:]
	}
}

// reject keeps a successor from replaying the pending operations.
func (j *journal) reject() {
	for _, r := range slices.Backward(j.pending) {
		j.table.Set(r, succession.QueuedSession, 0)
	}
}

func (j *journal) drop() { j.dropped, j.pending = append(j.dropped, j.pending...), nil }

func (j *journal) freeDropped() {
	for _, r := range j.dropped {
		j.table.Free(r)
	}
	j.dropped = nil
}

// entry is an operation that a predecessor left in the journal.
type entry struct {
	op    *pb.ChangeBehind
	after Changes
}

// read returns the operations by session and sequence number. One that lacks a part was being added,
// and so was not acknowledged, or was being freed.
func (j *journal) read() map[uint64]map[uint64]entry {
	type key struct{ session, sequence uint64 }
	parts := map[key]map[uint64]succession.Ref{}
	for r, sequence := range j.table.All() {
		k := key{j.table.Get(r, succession.QueuedSession), sequence}
		if parts[k] == nil {
			parts[k] = map[uint64]succession.Ref{}
		}
		parts[k][j.table.Get(r, succession.QueuedOffset)] = r
		j.dropped = append(j.dropped, r)
	}
	found := map[uint64]map[uint64]entry{}
	for k, byOffset := range parts {
		var data []byte
		for r := byOffset[0]; r != 0; r = byOffset[uint64(len(data))] {
			data = append(data, j.table.Bytes(r, succession.QueuedBytes)...)
		}
		length, e := j.table.Get(byOffset[0], succession.QueuedLength), entry{op: &pb.ChangeBehind{}}
		if length < uint64(changesSize) || length > uint64(len(data)) || protobuf.Unmarshal(data[changesSize:length], e.op) != nil {
			continue
		}
		for i := range e.after {
			e.after[i] = binary.NativeEndian.Uint64(data[8*i:])
		}
		if found[k.session] == nil {
			found[k.session] = map[uint64]entry{}
		}
		found[k.session][k.sequence] = e
	}
	return found
}

// ErrCrashed is the error of an operation that a predecessor has lost.
var ErrCrashed = proto.E(proto.IO, op, "", "the operation was lost before the mount restarted")

// Keep mirrors the queue in a store, and takes over the losses that a predecessor has not reported.
// It precedes all other calls.
func (q *Queue) Keep(store *succession.Store) {
	q.journal.table, q.journal.failed, q.failed = store.Queued, store.Failed, map[proto.InodeID]loss{}
	for r, dir := range store.Failed.All() {
		q.failed[proto.InodeID(dir)] = loss{ErrCrashed, r, true}
		q.failures++
	}
}

// SetSession names the session of the operations that follow.
func (q *Queue) SetSession(id uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.journal.session = id
}

// Sequence returns the sequence number of the last operation, and whether all are durable.
func (q *Queue) Sequence() (last uint64, empty bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.last().sequence, len(q.pending) == 0 && q.unreported == 0
}

// Continue makes the queue follow the Sequence of a predecessor in the same session.
func (q *Queue) Continue(sequence uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.acked, q.sent = [2]uint64{sequence, sequence}, sequence
}

// Inherit is Expire for the session of a crashed predecessor. Operations of other sessions, whose
// recovery the crash has interrupted, are lost.
func (q *Queue) Inherit(id uint64) (p session.Pending, lost []*pb.ChangeBehind) {
	q.mu.Lock()
	bySession := q.journal.read()
	if q.inheritedNothing = len(bySession) == 0; !q.inheritedNothing {
		q.unreported++
	}
	q.mu.Unlock()
	p.Changes = map[proto.InodeID]uint64{}
	for s, entries := range bySession {
		for _, sequence := range slices.Sorted(maps.Keys(entries)) {
			e := entries[sequence]
			if s == id && len(p.Ops) == 0 {
				p.Durable = sequence - 1
			}
			if s != id || sequence != p.Durable+uint64(len(p.Ops))+1 {
				lost = append(lost, e.op)
				continue
			}
			p.Ops = append(p.Ops, e.op)
			for i, ino := range inodesOf(e.op) {
				p.Changes[proto.InodeID(ino)] = e.after[i]
			}
		}
	}
	return p, lost
}
