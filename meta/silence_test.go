package meta

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// G7: writers wait for orders. A chunkserver that has one and says nothing is waited for as long as a
// silent one of a chain, not until it counts as dead. One that works may take its time:
// TestCopyOutlivesTheReport.
func TestOrdersToASilentChunkserverFailSoon(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		defer one.vanish()
		f := one.file("f")
		one.write(f)
		n := c.chainOf(f.Chunk)[0]
		chunk := state.Chunk{ID: proto.ChunkID(f.Chunk.Chunk), Version: 1}
		order := func() (time.Duration, proto.Kind) {
			began := time.Now()
			_, err := c.master.term.commands.SetVersion(context.Background(), proto.NodeID(n.id), chunk, command.VersionOptions{})
			return time.Since(began), proto.KindOf(err)
		}
		n.set(func() { n.deaf = true })
		if took, kind := order(); took > 2500*time.Millisecond || kind != proto.Unavailable {
			t.Errorf("the first order: %v after %v", kind, took)
		}
		if took, kind := order(); took != 0 || kind != proto.Unavailable {
			t.Errorf("the next one: %v after %v", kind, took)
		}
		n.set(func() { n.deaf = false })
		// The master gives up on a probe that the deaf node has swallowed, and then hears a heartbeat.
		time.Sleep(4 * time.Second)
		synctest.Wait()
		if _, kind := order(); kind != proto.OK {
			t.Errorf("when it is heard of again: %v", kind)
		}
	})
}
