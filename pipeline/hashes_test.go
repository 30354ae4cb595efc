package pipeline

import (
	"crypto/sha256"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/proto"
)

func TestHashes(t *testing.T) {
	c := newCluster(t, 1, clusterOptions{})
	hop, data := c.members[0].hop, pattern(1, 2*proto.BlockSize+100)
	if err := c.client.Write(testContext(t), &WriteRequest{Chunk: testChunk(1), Version: 3, Data: data, Create: true, Chain: c.chain()}); err != nil {
		t.Fatal(err)
	}
	client := c.client
	data = append(data, make([]byte, proto.BlockSize-100)...)
	want := [][sha256.Size]byte{sha256.Sum256(data[proto.BlockSize : 2*proto.BlockSize]), sha256.Sum256(data[2*proto.BlockSize:])}
	got, err := client.Hashes(testContext(t), ReadRequest{Chunk: testChunk(1), Version: 3, From: hop, Offset: proto.BlockSize}, MaxPayload)
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("%x, %v; want %x", got, err, want)
	}
	_, err = client.Hashes(testContext(t), ReadRequest{Chunk: testChunk(1), Version: 2, From: hop, Offset: 0}, MaxPayload)
	wantFailure(t, err, proto.WrongVersion, 1)
	if _, err := client.Hashes(testContext(t), ReadRequest{Chunk: testChunk(1), Version: 3, From: hop, Offset: 0}, 100); proto.KindOf(err) != proto.Invalid {
		t.Errorf("part of a block: %v", err)
	}

}
