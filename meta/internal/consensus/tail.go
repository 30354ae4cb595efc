package consensus

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// Tail is the end of the durable log, in memory, so that Raft never waits for a disk to read.
type Tail struct {
	base, baseTerm uint64        // of the record before entries
	baseEntry      *raftpb.Entry // that record, if it has been here
	entries        []*raftpb.Entry
	bytes          int64
}

// entryOverhead is the memory that an entry takes besides its data.
const entryOverhead = 160

func cost(e *raftpb.Entry) int64 { return entryOverhead + int64(len(e.Data)) }

// NewTail returns an empty tail that continues after the given record.
func NewTail(index, term uint64) *Tail { return &Tail{base: index, baseTerm: term} }

// Append copies the next record, which must have passed Check.
func (t *Tail) Append(r Record) { t.put([]*raftpb.Entry{r.entry()}) }

func (t *Tail) last() uint64 { return t.base + uint64(len(t.entries)) }

// entry returns nil unless the record is in memory.
func (t *Tail) entry(index uint64) *raftpb.Entry {
	switch {
	case index == t.base:
		return t.baseEntry
	case index < t.base || index > t.last():
		return nil
	}
	return t.entries[index-t.base-1]
}

// term needs an index from base to last.
func (t *Tail) term(index uint64) uint64 {
	if index == t.base {
		return t.baseTerm
	}
	return t.entry(index).GetTerm()
}

// changeBeforeLast returns the index of the second newest Change, or 0.
func (t *Tail) changeBeforeLast() (index uint64) {
	var last uint64
	for _, e := range t.entries {
		if e.GetType() == raftpb.EntryConfChange {
			index, last = last, e.GetIndex()
		}
	}
	return index
}

// put appends entries, replacing any from their first index on.
func (t *Tail) put(entries []*raftpb.Entry) {
	if len(entries) == 0 {
		return
	}
	keep := entries[0].GetIndex() - t.base - 1
	for _, e := range t.entries[keep:] {
		t.bytes -= cost(e)
	}
	for _, e := range entries {
		t.bytes += cost(e)
	}
	t.entries = append(t.entries[:keep], entries...)
}

// changeAfter returns the first Change that follows an index.
func (t *Tail) changeAfter(index uint64) (Record, bool) {
	for _, e := range t.entries[min(max(index, t.base), t.last())-t.base:] {
		if e.GetType() == raftpb.EntryConfChange {
			return recordOf(e), true
		}
	}
	return Record{}, false
}

// Trim drops the records up to unneeded, and those up to applied while more than limit bytes remain.
func (t *Tail) Trim(unneeded, applied uint64, limit int64) {
	for len(t.entries) > 0 && t.base < applied && (t.base < unneeded || t.bytes > limit) {
		e := t.entries[0]
		t.base, t.baseTerm, t.bytes = e.GetIndex(), e.GetTerm(), t.bytes-cost(e)
		t.baseEntry, t.entries[0], t.entries = e, nil, t.entries[1:]
	}
}

// storage presents a Tail as a raft.Storage.
type storage struct {
	*Tail
	initial *raftpb.HardState
	conf    *raftpb.ConfState
}

func (s storage) InitialState() (*raftpb.HardState, *raftpb.ConfState, error) {
	return s.initial, s.conf, nil
}

func (s storage) FirstIndex() (uint64, error) { return s.base + 1, nil }

func (s storage) LastIndex() (uint64, error) { return s.last(), nil }

func (s storage) Term(index uint64) (uint64, error) {
	switch {
	case index < s.base:
		return 0, raft.ErrCompacted
	case index > s.last():
		return 0, raft.ErrUnavailable
	}
	return s.term(index), nil
}

func (s storage) Entries(lo, hi, maxSize uint64) ([]*raftpb.Entry, error) {
	switch {
	case lo <= s.base:
		return nil, raft.ErrCompacted
	case hi > s.last()+1:
		return nil, raft.ErrUnavailable
	}
	entries, size := s.entries[lo-s.base-1:hi-s.base-1], uint64(0)
	for i, e := range entries {
		if size += uint64(cost(e)); i > 0 && size > maxSize {
			return slices.Clone(entries[:i]), nil
		}
	}
	return slices.Clone(entries), nil
}

// Snapshot only makes Raft ask for one. What is sent is the state at that later time.
func (s storage) Snapshot() (*raftpb.Snapshot, error) {
	return &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: new(s.base), Term: new(s.baseTerm)}}, nil
}
