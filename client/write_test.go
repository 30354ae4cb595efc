package client

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/client/clienttest"
	"github.com/distrifs/distrifs/proto"
)

// A file that is written as a whole is on its way before the close, if the one before it was so, too.
func TestWholeFilesAreSentAtOnce(t *testing.T) {
	c := connect(t, clienttest.New(t, clienttest.Options{}))
	write := func(name string, writes int, sync bool) (sent bool) {
		f := create(t, c, name)
		i := f.ino
		i.mu.Lock()
		i.delayed = true // no timer sends it
		i.mu.Unlock()
		for k := range writes {
			mustWrite(t, f, noise(1, 4096), int64(k)*4096)
			i.mu.Lock()
			sent = sent || i.streams[0] == nil || i.streams[0].gathering == nil
			i.mu.Unlock()
		}
		if sync {
			must(t, f.Sync(t.Context()))
		}
		must(t, f.Close())
		return sent
	}
	for _, step := range []struct {
		name   string
		writes int
		sync   bool
		sent   bool
	}{
		{"/first", 1, false, false}, {"/second", 1, false, true},
		{"/longer", 3, false, true}, {"/other", 1, false, false},
		{"/synced", 1, true, true}, {"/synced too", 1, true, false}, {"/last", 1, false, false},
	} {
		if sent := write(step.name, step.writes, step.sync); sent != step.sent {
			t.Errorf("%s, written with %d writes: sent before its close: %v", step.name, step.writes, sent)
		}
	}
}

// A piece that is handed over goes out from where it lies, in its order among other writes; one that is not a piece of the file
// is copied.
func TestPiecesAreHandedOver(t *testing.T) {
	cluster := clienttest.New(t, clienttest.Options{})
	c := connect(t, cluster)
	goOn := make(chan struct{})
	for _, n := range cluster.Nodes {
		n.Hook(func(string, uuid.UUID, uint64, int) error { <-goOn; return nil })
	}
	f := create(t, c, "/file")
	want := make([]byte, 4*pieceSize)
	write := func(seed uint64, n int, off int64) []byte { return want[off:][:copy(want[off:], noise(seed, n))] }
	for k, off := range []int64{0, 2 * pieceSize, pieceSize - 7} {
		before := off + 100
		mustWrite(t, f, write(uint64(2*k), 5000, before), before)
		piece := NewPiece()
		copy(piece.Bytes, write(uint64(2*k+1), pieceSize, off))
		if n, err := f.HandOver(t.Context(), piece, off); n != pieceSize || err != nil {
			t.Fatalf("at %d: %d, %v", off, n, err)
		}
		f.ino.mu.Lock()
		kept := slices.ContainsFunc(f.ino.streams[uint64(off/c.chunkSize)].kept, func(r *run) bool { return r.mem == piece })
		f.ino.mu.Unlock()
		if kept != (off%pieceSize == 0) {
			t.Errorf("at %d: it is sent as it is: %v", off, kept)
		}
	}
	close(goOn)
	must(t, f.Sync(t.Context()))
	if got := contents(t, f); !bytes.Equal(got, want[:3*pieceSize]) {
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
}

// A piece that lacks a little is not copied either, whether the rest follows or not.
func TestHandOverOfNearlyAPiece(t *testing.T) {
	const most = pieceSize - 16
	f := create(t, connect(t, clienttest.New(t, clienttest.Options{})), "/file")
	want := noise(1, pieceSize+most)
	handOver := func(off int64) {
		piece := NewPiece()
		piece.Bytes = piece.Bytes[:copy(piece.Bytes, want[off:off+most])]
		if n, err := f.HandOver(t.Context(), piece, off); n != most || err != nil || !FillsPiece(off, most) {
			t.Fatalf("at %d: %d, %v", off, n, err)
		}
	}
	handOver(0)
	mustWrite(t, f, want[most:pieceSize], most)
	handOver(pieceSize)
	must(t, f.Sync(t.Context()))
	if !bytes.Equal(contents(t, f), want) {
		t.Error("the file holds something else")
	}
}

// Somebody changes a file's attributes while a write to it is on its way: what the chain has then is the file's.
func TestAForeignChangeWhileAWriteIsOnItsWay(t *testing.T) {
	for name, happens := range map[string]func(c *Client, i *inode){
		"attributes": func(_ *Client, i *inode) {
			i.mu.Lock()
			defer i.mu.Unlock()
			attr := i.attr
			attr.Change++
			i.absorb(attr, false)
		},
		"places": func(c *Client, i *inode) { c.forgetPlaces(i.id) },
	} {
		t.Run(name, func(t *testing.T) {
			c := connect(t, clienttest.New(t, clienttest.Options{}), func(o *Options) { o.NoLeases = true })
			for n := range 200 {
				f := create(t, c, fmt.Sprint("/", n))
				mustWrite(t, f, []byte("abc"), 0)
				i := f.ino
				i.mu.Lock()
				st := i.streams[0]
				if st.gathering != nil {
					st.seal()
				}
				st.adoptAssigned()
				st.sendKept()
				i.mu.Unlock()
				happens(c, i)
				must(t, f.Flush(t.Context()))
				if got := contents(t, f); string(got) != "abc" {
					t.Fatalf("file %d holds %q", n, got)
				}
				must(t, f.Close())
			}
		})
	}
}
