package quota

import (
	"testing"

	"github.com/distrifs/distrifs/internal/invariant/invarianttest"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

func TestMain(m *testing.M) { invarianttest.Main(m) }

func TestWrongLoansAreNoticed(t *testing.T) {
	st := state.New()
	for _, c := range []state.Command{
		&state.Init{Cluster: proto.ClusterID{1}, ChunkSize: proto.MinChunkSize, Replicas: 1, MinReplicas: 1},
		&state.RaiseFeatureLevel{Level: proto.OldestLevel},
		&state.SetQuota{Limit: state.Usage{Bytes: 100}, SetBytes: true},
	} {
		if r := st.Apply(0, c); r.Kind != proto.OK {
			t.Fatalf("%T: %v", c, r.Kind)
		}
	}
	lend := func(h holder, bytes uint64) func() {
		return func() { new(Lender).assertLoan(st, &h, []state.Account{{}}, state.Usage{Bytes: bytes}) }
	}
	lend(holder{}, 100)()
	invarianttest.Fires(t, "has only", lend(holder{}, 101))
	invarianttest.Fires(t, "is recalled", lend(holder{recall: 1}, 1))
	invarianttest.Fires(t, "MaxCredit", lend(holder{total: MaxCredit}, 1))
}
