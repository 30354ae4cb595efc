package wal

import (
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// A full copy-on-write filesystem refuses even a write to prepared space, or half of it.
func TestLogOutlastsAFailedOverwrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := disk.NewMem()
		g, j := start(t, tiny(m))
		propose(t, g, "first")
		free := m.Inject(disk.Fault{Op: disk.OpWrite, Err: syscall.ENOSPC, Partial: true})
		waited := make(chan error, 1)
		go func() {
			_, err := g.Propose(t.Context(), 1, []byte("waits"))
			waited <- err
		}()
		time.Sleep(time.Minute)
		if _, err := g.Propose(t.Context(), 1, []byte("refused")); !errors.Is(err, proto.NoSpace) || len(waited) > 0 || g.Status().Full == nil {
			t.Fatalf("got %v with %+v", err, g.Status())
		}
		for seed := range uint64(5) {
			crashed, left := start(t, tiny(m.CrashClone(seed)))
			equal(t, left.list(t), []string{"first"})
			must(t, crashed.Close())
		}
		free()
		must(t, <-waited)
		propose(t, g, "last")
		equal(t, j.list(t), []string{"first", "waits", "last"})
		must(t, errors.Join(g.Status().Full, g.Close()))
	})
}
