package consensus

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/proto/pb"
)

// Raft assumes that a member never forgets. One that starts from an old copy of its directory can
// help to elect a leader that lacks committed records, even in a term that has had a leader before.
// Raft would then erase those records on the other members, or continue their logs with another
// history. So a member checks each append first, and refuses such a leader. A snapshot does not show
// its history, so the leader's owner checks the member's reported position before it sends one.
//
// The context of an append supports the check:
//
//	byte 0       1 if the leader knows that its log is stale, else 0
//	bytes 1 to 4 CRC-32 of the data of the record before the first, if the leader has that at hand

const refusalFault = "it has records that the leader lacks"

// MarkStale tells a leader that its log lacks committed records. It then overwrites no member's
// log, because those records may be there without being known as committed.
func (n *Node) MarkStale(term uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.staleTerm = max(n.staleTerm, term)
}

// SetPosition tells how far this member's state has come. The next report carries it.
func (n *Node) SetPosition(epoch, index uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.position.epoch, n.position.index = epoch, index
}

// evidence returns the context of an append.
func (n *Node) evidence(m *raftpb.Message) []byte {
	context := make([]byte, 1, 5)
	if n.staleTerm == m.GetTerm() {
		context[0] = 1
	}
	if before := n.tail.entry(m.GetIndex()); before != nil && before.GetTerm() == m.GetLogTerm() {
		context = binary.LittleEndian.AppendUint32(context, crc32.ChecksumIEEE(before.Data))
	}
	return context
}

// refuses reports whether an append must be dropped. The refusal holds for the term.
func (n *Node) refuses(m *raftpb.Message) bool {
	term, stale := m.GetTerm(), len(m.Context) > 0 && m.Context[0] == 1
	switch {
	case term < n.raft.BasicStatus().GetTerm():
		return false // Raft ignores it, and tells the sender of the newer term
	case term == n.own.RefusedTerm:
	case n.contradicts(m, n.applied):
		n.cfg.Logger.ErrorContext(event.Says("master {self} keeps its log, because the leader lacks some of its records"),
			"not following a leader that lacks committed records: a master was started with an older copy of its directory",
			"term", term, "committed", n.applied)
		n.heldTerm = term
		n.report(func(r *pb.MemberReport) { r.RefusedTerm = term })
	case stale && n.contradicts(m, n.tail.last()):
		n.heldTerm = term
	default:
		return false
	}
	return true
}

// contradicts reports whether the leader's log lacks the record at keep, or has a different record
// of the same index and term.
func (n *Node) contradicts(m *raftpb.Message, keep uint64) bool {
	if n.tail.rulesOut(m.GetIndex(), m.GetLogTerm(), keep) {
		return true
	}
	if own := n.tail.entry(m.GetIndex()); own != nil && own.GetTerm() == m.GetLogTerm() && len(m.Context) == 5 &&
		binary.LittleEndian.Uint32(m.Context[1:]) != crc32.ChecksumIEEE(own.Data) {
		return true
	}
	for _, e := range m.Entries {
		own := n.tail.entry(e.GetIndex())
		if n.tail.rulesOut(e.GetIndex(), e.GetTerm(), keep) || own != nil && own.GetTerm() == e.GetTerm() && !bytes.Equal(own.Data, e.Data) {
			return true
		}
	}
	return false
}

// rulesOut reports whether a log with a record of this index and term must lack the record at keep.
// Terms never decrease along a log, so that can be told for any index.
func (t *Tail) rulesOut(index, term, keep uint64) bool {
	switch {
	case index == 0 || keep == 0:
		return false
	case index < t.base:
		return term > t.baseTerm
	case index > keep:
		return term < t.term(keep)
	}
	return term != t.term(index)
}

// discardedBy returns the durable records that a write erases, behind the record that they follow.
// That one has only its index and term.
func (n *Node) discardedBy(w *Write) []Record {
	kept := n.tail.last()
	switch {
	case w.Snapshot != nil && (w.Snapshot.Term != n.tail.term(kept) || w.Snapshot.Index < kept):
		kept = n.applied
	case w.Snapshot == nil && len(w.Records) > 0:
		kept = min(kept, w.Records[0].Index-1)
	}
	if kept == n.tail.last() || kept == 0 {
		return nil
	}
	return appendRecords([]Record{{Kind: Empty, Index: kept, Term: n.tail.term(kept)}}, n.tail.entries[kept-n.tail.base:])
}
