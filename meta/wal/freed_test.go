package wal

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

func TestFreedSpaceIsNoticed(t *testing.T) {
	for _, when := range []string{"after a background failure", "after a refusal", "while idle"} {
		t.Run(when, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := disk.NewMem()
				opts := tiny(m)
				opts.SegmentSize, opts.CheckpointBytes = 16<<20, 1<<30
				g, _ := start(t, opts)
				defer g.Close()
				total, free, err := m.Usage("/meta")
				must(t, err)
				m.SetCapacity(total - free)
				for g.log.ahead == nil {
					propose(t, g, string(make([]byte, 60_000)))
					synctest.Wait()
				}
				if when != "after a background failure" {
					if _, err := g.Propose(t.Context(), 1, []byte("refused")); !errors.Is(err, proto.NoSpace) {
						t.Fatalf("got %v, want NoSpace", err)
					}
				}
				if when == "while idle" {
					if time.Sleep(3 * roomAgain); g.Status().Full == nil {
						t.Fatal("the disk is still full, and the status does not say so")
					}
					m.SetCapacity(0)
					time.Sleep(2 * roomAgain)
				} else {
					m.SetCapacity(0)
					propose(t, g, "accepted")
				}
				must(t, g.Status().Full)
			})
		})
	}
}
