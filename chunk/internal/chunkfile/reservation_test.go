package chunkfile_test

import (
	"bytes"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/proto"
)

func TestReservationGolden(t *testing.T) {
	blocks := blockset.Set{{Start: 1, End: 3}, {Start: 15, End: 33}}
	for l, want := range map[chunkfile.Layout][]byte{proto.DefaultChunkSize: {0x06, 0x80, 0xff, 0xff, 0x01}, proto.MaxChunkSize: {0x07}} {
		bitmap := l.EncodeReservation(l.UnitsCovering(blocks))
		if !bytes.Equal(bytes.TrimRight(bitmap, "\x00"), want) || l.ReservationAt() != int64(l)+2048 {
			t.Errorf("chunks of %d: % x at %d", l, bitmap[:8], l.ReservationAt())
		}
		f := goldenFooter
		f.Flags = chunkfile.FlagReserved
		page := FooterPage(f)
		copy(page[2048:], bitmap)
		if got, err := chunkfile.DecodeFooter(page, 0); err != nil || got != f || page[12] != 4 {
			t.Errorf("decoded %+v, %v", got, err)
		}
	}
	if got := chunkfile.Layout(proto.MaxChunkSize).UnitsWithin(blocks); !slices.Equal(got, blockset.Set{{Start: 16, End: 32}}) {
		t.Errorf("whole units: %v", got)
	}
}

func FuzzReservation(f *testing.F) {
	f.Add([]byte{0x06, 0x80, 0xff})
	f.Fuzz(func(t *testing.T, start []byte) {
		bitmap := make([]byte, chunkfile.ReservationSize)
		copy(bitmap, start)
		for _, l := range []chunkfile.Layout{proto.DefaultChunkSize, proto.MaxChunkSize} {
			if !bytes.Equal(l.EncodeReservation(l.DecodeReservation(bitmap)), bitmap) {
				t.Fatalf("chunks of %d: it encodes to other bytes than it came from", l)
			}
		}
		if l := chunkfile.Layout(proto.MinChunkSize); l.DecodeReservation(bitmap).Hull().End > uint64(l.Blocks()) {
			t.Fatal("blocks beyond the chunk")
		}
	})
}
