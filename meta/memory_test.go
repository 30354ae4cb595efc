package meta

import (
	"testing"

	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestTheSmallestMasterCountsUntilItIsRemoved(t *testing.T) {
	member := func(id uint64, address string, memory int64) consensus.MemberState {
		m := consensus.MemberState{Member: consensus.Member{ID: id, Address: address}}
		if memory > 0 {
			m.Report = &pb.MemberReport{MemoryBytes: memory}
		}
		return m
	}
	a, b := member(1, "a", 900), member(2, "b", 500)
	var logged []byte
	for _, c := range []struct {
		what    string
		members []consensus.MemberState
		want    masterMemory
	}{
		{"not heard yet", []consensus.MemberState{a, b, member(3, "c", 0)}, masterMemory{"b", 500}},
		{"heard", []consensus.MemberState{a, b, member(3, "c", 100)}, masterMemory{"c", 100}},
		{"down in a new term", []consensus.MemberState{a, b, member(3, "c", 0)}, masterMemory{"c", 100}},
		{"enlarged", []consensus.MemberState{a, b, member(3, "c", 700)}, masterMemory{"b", 500}},
		{"removed", []consensus.MemberState{a, member(3, "c", 0)}, masterMemory{"c", 700}},
		{"alone", []consensus.MemberState{a}, masterMemory{"", 900}},
	} {
		var got masterMemory
		if got, logged = smallestMaster(c.members, logged); got != c.want {
			t.Errorf("%s: %+v, want %+v", c.what, got, c.want)
		}
	}
	if logged != nil {
		t.Error("a single master keeps a record")
	}
}
