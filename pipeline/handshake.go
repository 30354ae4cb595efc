package pipeline

import (
	"cmp"
	"fmt"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
)

// The handshake exchanges the feature levels that both ends support. It has the form of a read
// request: the first frame of a connection, with request id 0, the nil chunk, length 1, and the
// client's range in the version field.
//
// The server replies with success, no data, and its own range in the offset field. A range is encoded
// as min<<15 | max.
//
// Requests follow without waiting for the reply, so the handshake costs no round trip. If the
// ranges are disjoint, the server serves none of them and the client closes the connection.
const (
	handshakeID = 0
	levelBits   = 15
)

func packLevels(r proto.LevelRange) uint64 { return uint64(r.Min)<<levelBits | uint64(r.Max) }

func unpackLevels(v uint64) proto.LevelRange {
	return proto.LevelRange{Min: proto.FeatureLevel(v >> levelBits), Max: proto.FeatureLevel(v & (1<<levelBits - 1))}
}

func checkLevels(client, server proto.LevelRange) error {
	if client.Overlaps(server) {
		return nil
	}
	return proto.E(proto.NewerFormat, "handshake", "", fmt.Sprintf(
		"the client supports feature %v and the chunkserver %v; upgrade the older one", client, server))
}

func (h *header) isHandshake() bool {
	return h.id == handshakeID && h.kind == kindRead && h.chunk == uuid.Nil
}

// handshakeFrame owns its memory, so there is nothing to release when it has been sent.
type handshakeFrame [headerSize]byte

func (*handshakeFrame) sent() {}

func (c *clientConn) sendHandshake() {
	frame := new(handshakeFrame)
	h := header{kind: kindRead, id: handshakeID, version: proto.Version(packLevels(proto.SupportedLevels())), length: 1}
	h.put(frame[:])
	c.handshaking = true
	c.out.enqueue(outgoing{head: frame[:], owner: frame})
}

func (c *clientConn) finishHandshake(h *header) error {
	if !c.handshaking || h.kind != kindReply || h.length != 0 {
		return errUnasked
	}
	c.handshaking = false
	levels := proto.LevelRangeOf(nil)
	if h.failure == proto.OK {
		levels = unpackLevels(h.offset)
	}
	return checkLevels(proto.SupportedLevels(), levels)
}

// negotiate answers r if it is the handshake or its connection is refused, and reports whether it did.
func (c *serverConn) negotiate(r *request) bool {
	switch {
	case r.isHandshake():
		c.refusal = cmp.Or(c.refusal, checkLevels(unpackLevels(uint64(r.version)), proto.SupportedLevels()))
		r.offset = packLevels(proto.SupportedLevels())
		r.answer(nil, 0)
	case c.refusal != nil:
		r.answer(c.refusal, 0)
	default:
		return false
	}
	return true
}
