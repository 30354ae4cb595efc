package pipeline

import (
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
)

func TestTrackWrites(t *testing.T) {
	c := newCluster(t, 2, clusterOptions{})
	request := func(block uint64) *WriteRequest {
		return &WriteRequest{Chunk: testChunk(1), Version: 1, Offset: block*proto.BlockSize + 7, Data: pattern(1, 100), Create: true, Chain: c.chain()}
	}
	if err := c.client.Write(testContext(t), request(1)); err != nil { // it has ended before
		t.Fatal(err)
	}
	g := newGate(testChunk(1))
	c.members[1].store.set(func(s *memStore) {
		s.onWrite = func(chunk uuid.UUID, _ uint64, _ int) error { return g.pass(chunk) }
	})
	result := make(chan error, 1)
	c.client.StartWrite(request(2), func(err error) { result <- err }) // it is held up at the tail
	<-g.entered
	stop := c.members[0].server.TrackWrites(testChunk(1), proto.BlockSize, 4)
	close(g.open)
	for _, err := range []error{<-result, c.client.Write(testContext(t), request(4))} {
		if err != nil {
			t.Fatal(err)
		}
	}
	if got, want := stop(), []bool{false, true, false, true}; !slices.Equal(got, want) {
		t.Errorf("written: %v, want %v", got, want)
	}
}
