package pipeline

import (
	"encoding/binary"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/distrifs/distrifs/internal/auth/authtest"
	"github.com/distrifs/distrifs/internal/changes"
)

// stampingCluster has a clock that advances whenever a member reads it. applied returns the stamps
// of the writes since its last call.
func stampingCluster(t *testing.T) (c *cluster, applied func() []changes.Stamp) {
	var clock atomic.Uint64
	stamps := make(chan changes.Stamp, 3)
	c = newCluster(t, 3, clusterOptions{ca: authtest.NewCA(t), server: ServerOptions{
		Stamp: func() changes.Stamp { return changes.Stamp(clock.Add(1)) },
	}})
	for _, m := range c.members {
		m.store.mu.Lock()
		m.store.stamps = stamps
		m.store.mu.Unlock()
	}
	return c, func() []changes.Stamp { return []changes.Stamp{<-stamps, <-stamps, <-stamps} }
}

func TestChainAppliesAWriteAtTheStampOfItsHead(t *testing.T) {
	c, applied := stampingCluster(t)
	for want := changes.Stamp(1); want <= 2; want++ {
		if err := c.client.Write(testContext(t), c.fencedWrite(0, "data")); err != nil {
			t.Fatal(err)
		}
		if got := applied(); !slices.Equal(got, []changes.Stamp{want, want, want}) {
			t.Errorf("write %d was applied at %v", want, got)
		}
	}
}

func TestClientCannotChooseAStamp(t *testing.T) {
	c, applied := stampingCluster(t)
	w := c.fencedWrite(0, "")
	h := header{kind: kindZero, flags: flagCreate | flagStamped, chunk: w.Chunk, version: 1, length: 3, node: w.Chain[0].Node, hops: 2}
	call := c.client.newCall(&h)
	call.hop, call.behind = w.Chain[0], 2
	call.begin(&h, w.Token)
	call.head = appendHop(appendHop(binary.LittleEndian.AppendUint64(call.head, 99), w.Chain[1]), w.Chain[2])
	if err := call.started(c.client.send(testContext(t), call, &h, 2)); err != nil {
		t.Fatal(err)
	}
	if _, err := call.await(testContext(t)); err != nil {
		t.Fatal(err)
	}
	if got := applied(); !slices.Equal(got, []changes.Stamp{1, 1, 1}) {
		t.Errorf("the write was applied at %v", got)
	}
}
