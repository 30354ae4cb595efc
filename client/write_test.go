package client

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/memcluster"
)

// A piece that is handed over keeps its order among other writes, whether it is aligned or not.
func TestPiecesAreHandedOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.Start(t, memcluster.Options{})
		c := connect(t, cluster)
		goOn := make(chan struct{})
		for _, n := range cluster.Nodes {
			n.Hook(func(string, uuid.UUID, uint64, int) error { <-goOn; return nil })
		}
		f := create(t, c, "/file")
		want := make([]byte, 4*PieceSize)
		write := func(seed uint64, n int, off int64) []byte { return want[off:][:copy(want[off:], noise(seed, n))] }
		for k, off := range []int64{0, 2 * PieceSize, PieceSize - 7} {
			before := off + 100
			mustWrite(t, f, write(uint64(2*k), 5000, before), before)
			piece := NewPiece()
			copy(piece.Bytes, write(uint64(2*k+1), PieceSize, off))
			if n, err := f.HandOver(t.Context(), piece, off); n != PieceSize || err != nil {
				t.Fatalf("at %d: %d, %v", off, n, err)
			}
		}
		close(goOn)
		must(t, f.Sync(t.Context()))
		if got := contents(t, f); !bytes.Equal(got, want[:3*PieceSize]) {
			t.Error("the file holds something else")
		}
		must(t, f.Close())
		for _, off := range []int64{0, 1} {
			piece := NewPiece()
			_, err := f.HandOver(t.Context(), piece, off)
			wantKind(t, "to a closed file", err, proto.BadHandle)
			if piece.Bytes != nil {
				t.Error("a piece that could not be written is nobody's")
			}
		}
	})
}

// The mount repeats such a write from the same memory.
func TestHandOverKeepsThePieceAfterAResize(t *testing.T) {
	onBusyCluster(t, func(t *testing.T, cluster *busyCluster) {
		f, piece, want := create(t, connect(t, cluster), "/file"), NewPiece(), noise(1, PieceSize)
		copy(piece.Bytes, want)
		ctx := context.WithValue(t.Context(), fstypes.ExpectedSize{}, &fstypes.Sizes{Least: 1, Most: 1})
		if _, err := f.HandOver(ctx, piece, 0); !errors.Is(err, fstypes.ErrResized) || !bytes.Equal(piece.Bytes, want) {
			t.Errorf("the piece has %d bytes after %v", len(piece.Bytes), err)
		}
	})
}

// A piece that lacks a little is not copied either, whether the rest follows or not.
func TestHandOverOfNearlyAPiece(t *testing.T) {
	onBusyCluster(t, func(t *testing.T, cluster *busyCluster) {
		const most = PieceSize - 16
		f := create(t, connect(t, cluster), "/file")
		want := noise(1, PieceSize+most)
		handOver := func(off int64) {
			piece := NewPiece()
			piece.Bytes = piece.Bytes[:copy(piece.Bytes, want[off:off+most])]
			if n, err := f.HandOver(t.Context(), piece, off); n != most || err != nil || !FillsPiece(off, most) {
				t.Fatalf("at %d: %d, %v", off, n, err)
			}
		}
		handOver(0)
		mustWrite(t, f, want[most:PieceSize], most)
		handOver(PieceSize)
		must(t, f.Sync(t.Context()))
		if !bytes.Equal(contents(t, f), want) {
			t.Error("the file holds something else")
		}
	})
}
