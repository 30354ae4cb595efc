package sim

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
)

func TestBrokenDiskDuringADrain(t *testing.T) {
	for _, fault := range diskFaults {
		t.Run(fault.name, func(t *testing.T) {
			stage(t, func(s *scene) {
				s.must(s.c.checkBrokenDisk(s.mount(), fault, true))
				if s.c.history.counts["last copies on a broken disk"] == 0 {
					s.Error("no file had its only replica on the disk: this shows little")
				}
			})
		})
	}
}

// With as many chunkservers as shards, only another disk of the same server can take one.
func TestShardMovesToAnotherDiskOfItsServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := shape{chunkservers: layouts[0], twoDisks: true}.start(1, slog.New(slog.DiscardHandler))
		defer c.stop()
		s := &scene{t, c}
		m := s.mount()
		s.must(c.healed(m, false))
		a, err := c.newArchive(m, c.random, proto.Policy{Data: chunkServers - 1, Parity: 1}, 1)
		s.must(err)
		_, err = a.awaitPolicy(m)
		s.must(err)
		s.must(c.drainSecondDisks())
		s.must(c.administer(healTime, func(ctx context.Context, conn *leader.Conn) error {
			_, err := setDrain(ctx, conn, c.chunks[0], false)
			return err
		}))
		c.chunks[0].inject(disk.Fault{Op: disk.OpWrite, Path: "/disk/probe"})
		time.Sleep(restoreTime)
		if status := c.leaderStatus(); status.Chunks.UnderReplicated != 0 || status.Chunks.Coding.Coded == 0 ||
			len(chunkFiles(c.chunks[0].view(nil).disk, secondDisk)) == 0 {
			t.Errorf("chunks %v, repair %v", status.Chunks, status.Repair)
		}
		s.must(a.verify(s.mount()))
	})
}
