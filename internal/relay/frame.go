package relay

import "encoding/binary"

// A frame is the argument and the result of the ioctl. Numbers are little-endian.
//
//	id      8 bytes  of the exchange
//	offset  4 bytes  of this piece in the message
//	total   4 bytes  length of the message; 0 asks for the piece of the reply at offset
//	piece            the rest of the message, as far as it fits
//
// The answer to the last piece of a request is the first piece of its reply.
const (
	FrameSize = 1<<14 - 1 // the most that the number of an ioctl can state
	frameHead = 16

	// Ioctl is _IOWR('D', 0xf5, FrameSize).
	Ioctl = 3<<30 | FrameSize<<16 | 'D'<<8 | 0xf5
	// PermitXattr takes the 8 bytes of an exchange's ID. It is not stored.
	PermitXattr = "system.distrifs.permit"

	maxRequest = 1 << 20
	maxReply   = 16 << 20
)

type frame struct {
	id            uint64
	offset, total uint32
	piece         []byte
}

// parseFrame needs FrameSize bytes.
func parseFrame(b []byte) (f frame, ok bool) {
	le := binary.LittleEndian
	f = frame{id: le.Uint64(b), offset: le.Uint32(b[8:]), total: le.Uint32(b[12:])}
	if f.offset < f.total {
		f.piece = b[frameHead:][:min(f.total-f.offset, FrameSize-frameHead)]
	}
	return f, f.total == 0 || f.piece != nil
}

// putFrame writes the piece of a message at an offset, and returns where the next begins.
func putFrame(b []byte, id uint64, offset uint32, message []byte) (next uint32) {
	le := binary.LittleEndian
	clear(b)
	le.PutUint64(b, id)
	le.PutUint32(b[8:], offset)
	le.PutUint32(b[12:], uint32(len(message)))
	return offset + uint32(copy(b[frameHead:], message[min(int(offset), len(message)):]))
}
