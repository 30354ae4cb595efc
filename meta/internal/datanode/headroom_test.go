package datanode

import (
	"maps"
	"testing"

	"github.com/distrifs/distrifs/proto"
)

func TestSharesNeverExceedTheLendableSpace(t *testing.T) {
	h := divide(map[proto.NodeID]uint64{1: 1 << 50, 2: 1 << 45, 3: 1000, 4: 3}, 4)
	if want := (map[uint32]uint64{3: 128, 4: 0}); h.Bytes != maxShare || !maps.Equal(h.Less, want) {
		t.Errorf("got %v, want the most and %v", h, want)
	}
	many := map[proto.NodeID]uint64{0: 1 << 40}
	for node := range proto.NodeID(maxLess + 1) {
		many[node+1] = 1024
	}
	if h := divide(many, 1); h.Bytes != 1024 || len(h.Less) > 0 {
		t.Errorf("%d bytes and %d exceptions, want 1024 and none", h.Bytes, len(h.Less))
	}
}
