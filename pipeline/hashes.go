package pipeline

import (
	"context"
	"crypto/sha256"
	"fmt"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/blockhash"
	"github.com/distrifs/distrifs/proto"
)

// hashesLevel is the feature level that a server must support to know the request for hashes. The
// cluster's own level does not matter, because nothing is stored.
const hashesLevel = proto.FeatureLevel12

var errOldServer = proto.E(proto.NotSupported, "", "", "the chunkserver is too old for this request")

// Hashes returns the SHA-256 of each block of a replica that begins within n bytes from the block
// boundary off. The last block is padded with zeros. n is at most MaxPayload, and off+n is a block
// boundary. Unlike equal Sums, equal hashes prove that two blocks are equal.
//
// The server reads and verifies the blocks, so the errors are those of Read. NotSupported means
// that the server is too old, or that ClientOptions.Levels is not set.
func (c *Client) Hashes(ctx context.Context, chunk uuid.UUID, version proto.Version, from Hop, off uint64, n int) ([][sha256.Size]byte, error) {
	return c.ReadHashes(ctx, ReadRequest{Chunk: chunk, Version: version, From: from, Offset: off}, n)
}

// ReadHashes is Hashes for a caller that needs a token. It ignores r.Sums and r.More.
func (c *Client) ReadHashes(ctx context.Context, r ReadRequest, n int) ([][sha256.Size]byte, error) {
	chunk, version, from, off := r.Chunk, r.Version, r.From, r.Offset
	if err := checkChain([]Hop{from}); err != nil {
		return nil, err
	}
	h := header{kind: kindHashes, chunk: chunk, version: version, offset: off, length: uint64(n), node: from.Node}
	if n < 0 || off > maxLength || h.length > maxLength-off || h.check() != nil {
		return nil, proto.E(proto.Invalid, "hashes", fmt.Sprintf("chunk %s", chunk), "the range must be whole blocks within a chunk, and at most 1 MiB")
	}
	if cc, err := c.connection([]byte(from.Address), readLane(ctx, laneBulkRead)); err == nil && cc.peerLevel.Load() == 0 {
		// The reply to the handshake precedes that to any request.
		if _, _, err := c.sumsOfRange(ctx, chunk, version, from, 0, r.Token); err != nil {
			return nil, err
		}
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
