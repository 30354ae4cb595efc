package sim

import (
	"bytes"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/tools/mirror"
	"github.com/distrifs/distrifs/proto"
)

// A reader of a lost chunk gets EIO until it gets the right bytes.
func TestHealingShowsAReaderNoHole(t *testing.T) {
	twoSites(t, func(a, b *site) {
		a.put("file", 0, 4*chunkSize+5000) // the target's chunks are twice as large
		pages := map[int64][]byte{0: a.mark("file", 0, "first"), 4 * chunkSize: a.mark("file", 4*chunkSize, "last")}
		catchUp(a, b)
		for _, page := range pages {
			b.loseChunks(page)
		}
		f, err := b.user.OpenFile(b.Context(), "/copy/file", unix.O_RDONLY, 0)
		b.must(err)
		done := make(chan struct{})
		for off, want := range pages {
			go func() {
				defer func() { done <- struct{}{} }()
				got := make([]byte, len(want))
				n, err := f.ReadAt(got, off)
				if proto.KindOf(err) != proto.IO {
					t.Errorf("at %d the read of a lost chunk gave %v", off, err)
				}
				for end := time.Now().Add(client.DefaultIOTimeout); proto.KindOf(err) == proto.IO && time.Now().Before(end); {
					time.Sleep(10 * time.Millisecond)
					n, err = f.ReadAt(got, off)
				}
				if err != nil || !bytes.Equal(got, want) {
					t.Errorf("at %d the reader got %d bytes, %.10q: %v", off, n, got, err)
				}
			}()
		}
		time.Sleep(time.Second)
		b.must(second(mirrorOnce(a, b, mirror.Options{Rate: chunkSize}))) // slowly, so that they retry meanwhile
		for range pages {
			<-done
		}
		b.must(f.Close())
		b.wantState("ok")
	})
}

func TestHealingFitsAFullQuota(t *testing.T) {
	twoSites(t, func(a, b *site) {
		a.put("file", 0, 4*chunkSize)
		page := a.mark("file", 0, "first")
		catchUp(a, b)
		b.must(second(b.user.SetQuota(b.Context(), b.path, client.Quota{Bytes: new(uint64(4 * chunkSize))})))
		b.loseChunks(page)
		b.quickly(func() { catchUp(a, b) })
		b.wantState("ok")
	})
}
