package datanode

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/meta/internal/nodetest"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestOnlyRecentAndLeasedChunksAreHeldBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3)
		storetest.Apply(t, c.Store, &state.RaiseFeatureLevel{Level: state.WrittenLevel})
		c.AddChunk(1, 1, 2)
		leased := c.AddChunk(1, 1, 2)
		since := c.Store.Applied()
		c.AddChunk(1, 2, 3)
		want := append(c.AddChunks(10, func(int) []proto.NodeID { return []proto.NodeID{2, 1} }), leased.ID)
		slices.Sort(want)
		s := newService(c, nil)
		s.cfg.Writable = func() footprint.Set { return footprint.SetOf([]proto.InodeID{leased.Inode}) }
		s.pageSize = 3

		var got []uint64
		for from := (&pb.Unverified{Since: since}); from != nil; {
			var page []uint64
			if page, from = s.listUnverified(1, from); len(page) > s.pageSize {
				t.Fatalf("a page of %d", len(page))
			}
			got = append(got, page...)
		}
		if !slices.Equal(got, wire.IDs[uint64](want)) {
			t.Errorf("held back %v, want %v", got, want)
		}
	})
}
