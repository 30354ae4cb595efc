package pipeline

import (
	"testing"

	"github.com/distrifs/distrifs/proto"
)

func TestQuiescent(t *testing.T) {
	c := newCluster(t, 2, clusterOptions{})
	client := NewClient(ClientOptions{Levels: proto.SupportedLevels(), Dial: c.client.options.Dial})
	defer client.Close()
	ctx, head := testContext(t), c.members[0].hop
	for i, refusing := range c.members {
		w := &WriteRequest{Chunk: testChunk(i + 1), Version: 1, Data: pattern(1, 10), Create: true, Chain: c.chain()}
		c.write(t, w)
		if _, _, err := client.Sums(ctx, w.Chunk, 1, head); err != nil || !client.Quiescent(ctx, w.Chunk, head) {
			t.Errorf("not quiescent after an acknowledged write: %v", err)
		}
		refusing.store.setVersion(w.Chunk, 2)
		if err := client.Write(ctx, w); err == nil || client.Quiescent(ctx, w.Chunk, head) {
			t.Errorf("quiescent after a write that only member %d refused: %v", i, err)
		}
	}
	cc, _ := client.connection([]byte(head.Address), laneBulkRead)
	cc.peerLevel.Store(uint32(backgroundLevel - 1))
	if client.Quiescent(ctx, testChunk(9), head) {
		t.Error("an older server was asked")
	}
}
