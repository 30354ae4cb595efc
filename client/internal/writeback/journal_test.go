package writeback

import (
	"bytes"
	"testing"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// keptQueue returns the queue of the next worker that uses the memory.
func keptQueue(memory []byte, session uint64) *Queue {
	q, half := newQueue(), len(memory)/2
	q.Keep(&succession.Store{Queued: succession.NewTable(memory[:half], 256), Failed: succession.NewTable(memory[half:], 8)})
	q.SetSession(session)
	return q
}

func TestSuccessorInheritsWhatIsNotDurable(t *testing.T) {
	memory := make([]byte, 1<<15)
	q := keptQueue(memory, 5)
	ops := []*pb.ChangeBehind{
		{Inode: 10, Parent: 2}, {Inode: 11, Parent: 2, Target: bytes.Repeat([]byte("t"), 1000)}, {Inode: 11},
		{Inode: 12, Target: make([]byte, 500)},
	}
	for i, op := range ops {
		q.Append(op, ChangesOf(op, func(ino proto.InodeID) uint64 { return uint64(ino)*100 + uint64(i) }))
	}
	q.receive(0, &pb.DurableBehind{Durable: 1, Received: 3})
	q.journal.table.Free(q.journal.pending[len(q.journal.pending)-1]) // killed while it added the last

	for range 2 { // another crash changes nothing
		p, lost := keptQueue(memory, 0).Inherit(5)
		if p.Durable != 1 || len(p.Ops) != 2 || !protobuf.Equal(p.Ops[0], ops[1]) || !protobuf.Equal(p.Ops[1], ops[2]) || len(lost) != 0 {
			t.Fatalf("pending %v, lost %v", p, lost)
		}
		if p.Changes[2] != 201 || p.Changes[11] != 1102 {
			t.Errorf("change counters %v", p.Changes)
		}
	}
	q = keptQueue(memory, 0)
	p, lost := q.Inherit(6) // a crash during the recovery
	if len(p.Ops) != 0 || len(lost) != 2 {
		t.Fatalf("pending %v, lost %v", p, lost)
	}
	q.ReportLost(noFiles{}, lost, ErrCrashed)
	q.Reported(1)
	q = keptQueue(memory, 0)
	if first, second := q.SyncDir(t.Context(), 2), q.SyncDir(t.Context(), 2); first == nil || second != nil {
		t.Errorf("the directory reports %v, and then %v", first, second)
	}
	if p, lost := q.Inherit(5); len(p.Ops)+len(lost) > 0 {
		t.Errorf("left in the journal: %v, %v", p, lost)
	}
}

type noFiles struct{}

func (noFiles) Fail(proto.InodeID, error) bool { return false }

func FuzzJournal(f *testing.F) {
	memory := make([]byte, 2048)
	keptQueue(memory, 5).Append(&pb.ChangeBehind{Inode: 10, Target: make([]byte, 300)}, Changes{})
	f.Add(memory)
	f.Fuzz(func(t *testing.T, data []byte) {
		memory := make([]byte, 2048)
		copy(memory, data)
		if p, lost := keptQueue(memory, 0).Inherit(5); len(p.Ops)+len(lost) > 3 {
			t.Errorf("%d operations in three records", len(p.Ops)+len(lost))
		}
	})
}

func (noFiles) LostCommit(proto.InodeID, error) {}
