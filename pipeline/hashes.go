package pipeline

import (
	"context"
	"crypto/sha256"
	"fmt"

	"github.com/distrifs/distrifs/internal/blockhash"
	"github.com/distrifs/distrifs/proto"
)

// Hashes returns the SHA-256 of each block of a replica that begins within n bytes from the block
// boundary r.Offset. The last block is padded with zeros. n is at most MaxPayload, and r.Offset+n is a block
// boundary. Unlike equal Sums, equal hashes prove that two blocks are equal.
//
// The server reads and verifies the blocks, so the errors are those of Read.
func (c *Client) Hashes(ctx context.Context, r ReadRequest, n int) ([][sha256.Size]byte, error) {
	chunk, version, from, off := r.Chunk, r.Version, r.From, r.Offset
	if err := checkChain([]Hop{from}); err != nil {
		return nil, err
	}
	h := header{kind: kindHashes, chunk: chunk, version: version, offset: off, length: uint64(n), node: from.Node}
	if n < 0 || off > maxLength || h.length > maxLength-off || h.check() != nil {
		return nil, proto.E(proto.Invalid, "hashes", fmt.Sprintf("chunk %s", chunk), "the range must be whole blocks within a chunk, and at most 1 MiB")
	}
	answer := make([]byte, n/proto.BlockSize*sha256.Size)
	call := c.newCall(&h)
	call.hop, call.dst, call.want = from, answer, len(answer)
	call.begin(&h, r.Token)
	if err := call.started(c.send(ctx, call, &h, laneBulkRead)); err != nil {
		return nil, err
	}
	size, err := call.await(ctx)
	if err != nil {
		return nil, err
	}
	if size%sha256.Size != 0 {
		return nil, proto.E(proto.Malformed, "hashes", fmt.Sprintf("chunk %s", chunk), "the reply ends within a hash")
	}
	hashes := make([][sha256.Size]byte, size/sha256.Size)
	for i := range hashes {
		copy(hashes[i][:], answer[i*sha256.Size:])
	}
	return hashes, nil
}

// hashes reads like a read request, and replaces the data in r's buffer with its hashes.
func (s *Server) hashes(r *request) (n int, err error) {
	r.conn.passOn(r.ticket)
	if n, err = s.read(r); err != nil {
		return 0, err
	}
	answer := r.buffer.Bytes[:0]
	for _, hash := range blockhash.Of(r.buffer.Bytes[:n]) {
		answer = append(answer, hash[:]...)
	}
	r.sums = AppendSums(r.sums[:0], r.offset, answer)
	return len(answer), nil
}
