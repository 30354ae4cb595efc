package pipeline

import (
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto"
)

const tokenSize = len(proto.ChunkToken{})

// begin starts the frame of a request: room for the header, and the token if there is one.
func (c *call) begin(h *header, token proto.ChunkToken) {
	c.head = append(c.head[:0], make([]byte, headerSize)...)
	if token != (proto.ChunkToken{}) {
		h.flags |= flagToken
		c.head = append(c.head, token[:]...)
	}
}

// tokenBytes is the length of the token at the start of meta.
func (h *header) tokenBytes() int {
	if h.flags&flagToken == 0 {
		return 0
	}
	return tokenSize
}

// takeMeta copies a request's meta. It keeps the token apart, because tokens are not forwarded.
func (r *request) takeMeta(meta []byte) {
	n := r.tokenBytes()
	copy(r.token[:], meta[:n])
	r.meta = append(r.meta[:0], r.takeStamp(meta[n:])...)
	r.flags &^= flagToken
}

// right is what a token must allow for a request of this kind.
func (k kind) right() proto.ChunkRight {
	switch {
	case k.onlyReads():
		return proto.RightRead
	case k == kindSync:
		return proto.RightSync
	}
	return proto.RightWrite
}

// refuse answers r if the peer may not make it, and reports whether it did. The token binds the
// node that r names, which admit compares with this one.
func (c *serverConn) refuse(r *request) bool {
	if !c.peer.NeedsToken() {
		return false
	}
	r.flags &^= flagForwarded  // only a chunkserver may claim the lower limit of the write fence
	r.stamp = 0                // or choose the time of a write
	if r.kind == kindHistory { // no token allows it
		r.token = proto.ChunkToken{}
	}
	err := c.peer.Allow(r.kind.String(), r.token, auth.ChunkAccess{
		Chunk: r.chunk, Version: r.version, Right: r.kind.right(), Head: r.node, Hops: r.hopBytes(r.meta), Fence: r.fence,
	})
	if err != nil {
		r.answer(err, 0)
	}
	return err != nil
}
