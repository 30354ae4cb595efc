package openfile

import (
	"testing"
	"testing/synctest"

	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/internal/waits"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/memcluster"
)

func TestAWaitForTheBufferBlamesWhatHeldIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, memcluster.Options{})
		i, other := f.create("stuck").ino, f.create("other").ino
		chain := func(nodes ...proto.NodeID) chunkmap.Location {
			loc := chunkmap.Location{Chunk: 1}
			for _, node := range nodes {
				loc.Chain = append(loc.Chain, pipeline.Hop{Node: node})
			}
			return loc
		}
		want := func(when string, find func() waits.Cause, count int, first uint32) {
			t.Helper()
			if got := find().Servers; len(got) != count || got[0].Node != first {
				t.Errorf("%s: it blames %v", when, got)
			}
		}
		st := i.stream(0)
		st.loc, st.queue, st.working = chain(1, 2, 3), []*extent{{}}, true // so that no worker starts
		fail := func(kind proto.Kind, node proto.NodeID) {
			st.inflight++
			st.replied(st.queue[0], st.loc, &pipeline.ChainError{Err: &proto.Error{Kind: kind}, FailedNode: node})
		}
		own, others := i.bufferCause(), other.bufferCause()
		fail(proto.TokenRefused, 1)
		st.resend()
		st.loc = chain(3, 2, 1)
		want("after a refused token and with another chain", own, 3, 1)

		fail(proto.ChainBroken, 2)
		duringRepair := i.bufferCause()
		st.resend()
		st.loc = chain(1, 3)
		want("after the repair", own, 1, 2)
		want("for another file", others, 1, 2)
		want("if it began during the repair", duringRepair, 1, 2)
		want("if it began afterwards", i.bufferCause(), 2, 1)
	})
}
