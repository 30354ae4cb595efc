package pipeline

import (
	"testing"
)

func TestQuiescent(t *testing.T) {
	c := newCluster(t, 2, clusterOptions{})
	client := c.client
	ctx, head := testContext(t), c.members[0].hop
	for i, refusing := range c.members {
		w := &WriteRequest{Chunk: testChunk(i + 1), Version: 1, Data: pattern(1, 10), Create: true, Chain: c.chain()}
		c.write(t, w)
		if !client.Quiescent(ctx, w.Chunk, head) {
			t.Error("not quiescent after an acknowledged write")
		}
		refusing.store.setVersion(w.Chunk, 2)
		if err := client.Write(ctx, w); err == nil || client.Quiescent(ctx, w.Chunk, head) {
			t.Errorf("quiescent after a write that only member %d refused: %v", i, err)
		}
	}
}
