package client

import (
	"bytes"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/memcluster"
)

// TestReadAheadOverChunks reads a file front to back: every byte is fetched
// about once, and from all chunkservers.
func TestReadAheadOverChunks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.Start(t, memcluster.Options{})
		f, data := written(t, cluster, 24<<20)
		before := 0
		for _, n := range cluster.Nodes {
			before += n.Count("read")
		}
		got := make([]byte, 0, len(data))
		for off := 0; off < len(data); off += 128 << 10 {
			p := make([]byte, 128<<10)
			if _, err := f.ReadAt(p, int64(off)); err != nil {
				t.Fatal(err)
			}
			got = append(got, p...)
		}
		if !bytes.Equal(got, data) {
			t.Fatalf("first difference at %d", differ(got, data))
		}
		reads := -before
		for _, n := range cluster.Nodes {
			reads += n.Count("read")
			if n.Count("read") == 0 {
				t.Errorf("node %d was not read from", n.ID)
			}
		}
		if reads > 24+8+10 { // a frame a piece, the first piece in requests of its own, and a burst of hedged reads
			t.Errorf("%d frames for 24 pieces", reads)
		}
		must(t, f.Close())
		wantNothingHeld(t, f.c)
	})
}

func TestNoReadAhead(t *testing.T) {
	onBusyCluster(t, func(t *testing.T, cluster *busyCluster) {
		f, data := written(t, cluster, 3<<20, func(o *Options) { o.ReadAhead = -1 })
		for off := int64(0); off < 1<<20; off += 1 << 18 {
			_, err := f.ReadAt(make([]byte, 1<<18), off)
			if _, prefetched := f.c.files.Buffered(); err != nil || prefetched != 0 {
				t.Errorf("%d bytes are read ahead, %v", prefetched, err)
			}
		}
		if got := contents(t, f); !bytes.Equal(got, data) {
			t.Error("wrong bytes")
		}
	})
}

// TestReadersAndWriters runs everything at once on one inode, for the race detector.
func TestReadersAndWriters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.Start(t, memcluster.Options{})
		c := connect(t, cluster, func(o *Options) { o.WriteBuffer = minBuffer })
		f := create(t, c, "/f")
		var wg sync.WaitGroup
		const size = 6 << 20
		data := noise(1, size)
		mustWrite(t, f, data, 0)
		for worker := range 4 {
			wg.Go(func() {
				g := open(t, c, "/f", unix.O_RDWR)
				rnd := rand.New(rand.NewPCG(uint64(worker), 5))
				for range 60 {
					off := rnd.IntN(size)
					n := min(1+rnd.IntN(200000), size-off)
					switch rnd.IntN(4) {
					case 0, 1: // writes put the same bytes there again
						mustWrite(t, g, data[off:off+n], int64(off))
					case 2:
						p := make([]byte, n)
						if _, err := g.ReadAt(p, int64(off)); err != nil || !bytes.Equal(p, data[off:off+n]) {
							t.Errorf("wrong bytes at %d: %v", off, err)
						}
					default:
						if err := g.Flush(t.Context()); err != nil {
							t.Error(err)
						}
					}
				}
				if err := g.Close(); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		must(t, f.Close())
		checkReplicas(t, cluster, c, data)
	})
}
