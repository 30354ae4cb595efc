package consensus

import (
	"encoding/binary"

	"go.etcd.io/raft/v3/raftpb"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/proto"
)

// Kind says what a record is for. The values are part of the log format.
type Kind uint8

// The kinds. Only a Command concerns the state machine.
const (
	Command Kind = iota
	Empty        // begins a term
	Change       // data: u64 id of the member that changes, then the new Membership with index 0
	Audit        // every member hashes its state here
)

// Record is one entry of the log.
type Record struct {
	Kind        Kind
	Op          uint8 // of a Command; never 0
	Index, Term uint64
	Data        []byte
}

// ChangeTo returns the record that adds, promotes or removes member id, giving next.
func ChangeTo(next Membership, id uint64) Record {
	next.Index = 0
	return Record{Kind: Change, Data: next.Encode(binary.LittleEndian.AppendUint64(nil, id))}
}

var errRecord = proto.E(proto.Malformed, "", "", "invalid record of the master group")

// Check fails if this software cannot have written the record.
func (r Record) Check() error {
	switch {
	case r.Kind == Change:
		_, _, err := r.change()
		return err
	case r.Kind == Command && r.Op != 0, (r.Kind == Empty || r.Kind == Audit) && len(r.Data) == 0:
		return nil
	}
	return errRecord
}

// Membership returns the result of a Change that has passed Check.
func (r Record) Membership() Membership {
	next, _, _ := r.change()
	return next
}

func (r Record) change() (Membership, *raftpb.ConfChange, error) {
	if len(r.Data) < 8 {
		return Membership{}, nil, errRecord
	}
	next, err := DecodeMembership(r.Data[8:])
	next.Index = r.Index
	id, kind := binary.LittleEndian.Uint64(r.Data), raftpb.ConfChangeAddNode
	if member, stays := next.Find(id); !stays {
		kind = raftpb.ConfChangeRemoveNode
	} else if member.Learner {
		kind = raftpb.ConfChangeAddLearnerNode
	}
	return next, &raftpb.ConfChange{Type: kind.Enum(), NodeId: &id, Context: r.Data}, err
}

// entry converts a record that has passed Check. A normal entry holds the op code and the data,
// with op code 0 for an Audit.
func (r Record) entry() *raftpb.Entry {
	e := &raftpb.Entry{Index: new(r.Index), Term: new(r.Term)}
	switch r.Kind {
	case Command, Audit:
		e.Data = append(append(make([]byte, 0, 1+len(r.Data)), r.Op), r.Data...)
	case Change:
		_, change, _ := r.change()
		e.Type = raftpb.EntryConfChange.Enum()
		e.Data, _ = protobuf.Marshal(change) // it has no field that could fail
	}
	return e
}

// recordOf is the inverse of entry. What it cannot read gives a record that fails Check.
func recordOf(e *raftpb.Entry) Record {
	r := Record{Index: e.GetIndex(), Term: e.GetTerm()}
	switch {
	case e.GetType() != raftpb.EntryNormal:
		var change raftpb.ConfChange
		if r.Kind = Change; e.GetType() == raftpb.EntryConfChange && protobuf.Unmarshal(e.Data, &change) == nil {
			r.Data = change.Context
		}
	case len(e.Data) == 0:
		r.Kind = Empty
	case e.Data[0] == 0:
		r.Kind, r.Data = Audit, e.Data[1:]
	default:
		r.Op, r.Data = e.Data[0], e.Data[1:]
	}
	return r
}

func appendRecords(dst []Record, entries []*raftpb.Entry) []Record {
	for _, e := range entries {
		dst = append(dst, recordOf(e))
	}
	return dst
}
