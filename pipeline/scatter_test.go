package pipeline

import (
	"bytes"
	"net"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/proto"
)

func buffersOf(sizes ...int) (buffers [][]byte) {
	for _, size := range sizes {
		buffers = append(buffers, make([]byte, size))
	}
	return buffers
}

func TestAReadIntoSeveralBuffers(t *testing.T) {
	const block = proto.BlockSize
	c := newCluster(t, 1, clusterOptions{})
	data := pattern(1, 50*block+7)
	c.write(t, &WriteRequest{Chunk: testChunk(1), Version: 1, Data: data, Create: true})
	read := func(off uint64, buffers [][]byte) (int, error) {
		return c.client.Read(t.Context(), ReadRequest{Chunk: testChunk(1), Version: 1, Offset: off, From: c.members[0].hop, More: buffers[1:]}, buffers[0])
	}
	for off, buffers := range map[int][][]byte{
		0:            buffersOf(16*block, 16*block, 16*block, 1),
		5:            buffersOf(block-5, 0, 20*block, block+9),
		48*block + 1: buffersOf(block-1, 2*block, block), // beyond the end
	} {
		n, err := read(uint64(off), buffers)
		got := slices.Concat(buffers...)
		if want := data[off:min(off+len(got), len(data))]; err != nil || !bytes.Equal(got[:n], want) {
			t.Errorf("at %d: %d bytes of %d, or wrong ones: %v", off, n, len(want), err)
		}
	}
	for _, buffers := range [][][]byte{buffersOf(100, block), buffersOf(0, block), buffersOf(MaxPayload, 1)} {
		if _, err := read(0, buffers); proto.KindOf(err) != proto.Invalid {
			t.Errorf("buffers of %d and %d bytes: %v", len(buffers[0]), len(buffers[1]), err)
		}
	}
}

func TestABitFlippedInALaterBufferIsNoticed(t *testing.T) {
	c := newCluster(t, 1, clusterOptions{wrap: func(_ int, conn net.Conn) net.Conn { return flippingRead{conn} }})
	c.write(t, &WriteRequest{Chunk: testChunk(1), Version: 1, Data: pattern(1, 4*proto.BlockSize), Create: true})
	r := ReadRequest{Chunk: testChunk(1), Version: 1, Offset: proto.BlockSize - 1, From: c.members[0].hop, More: buffersOf(proto.BlockSize, 5000)}
	_, err := c.client.Read(t.Context(), r, make([]byte, 1))
	wantFailure(t, err, proto.DataCorrupt, c.members[0].hop.Node)
}
