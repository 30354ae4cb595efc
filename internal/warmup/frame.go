package warmup

import (
	"bytes"
	"encoding/binary"
)

// A frame is the argument and the result of the ioctl. Numbers are little-endian. Another layout
// needs another ioctl number.
//
//	request  u64 offset, u32 length, u8 load
//	reply    u64 cached, fetched, size and evicted, u8 outcome, then a message padded with zeros
const (
	FrameSize = 512
	// Ioctl is _IOWR('D', 0xf6, FrameSize).
	Ioctl = 3<<30 | FrameSize<<16 | 'D'<<8 | 0xf6
	// MaxLength is the longest range of one request.
	MaxLength = 16 << 20

	messageOffset = 33
)

// Frame is a request or a reply.
type Frame [FrameSize]byte

// Request names a range of a file.
type Request struct {
	Offset int64
	Length uint32
	Load   bool // otherwise the mount only counts what its cache still has
}

// Outcome says how far a failure reaches.
type Outcome uint8

// The outcomes.
const (
	OK          Outcome = iota
	FileFailed          // other files may succeed
	CacheFailed         // none will
)

// Reply describes the range and the cache, in bytes.
type Reply struct {
	Cached, Fetched uint64 // of the range: what the cache has, and what was added for this request
	Size, Evicted   uint64 // of the cache: its limit, and all that it has evicted so far
	Outcome         Outcome
	Message         string // unless the outcome is OK; a long one is cut
}

// Frame encodes the request.
func (r Request) Frame() (f Frame) {
	binary.LittleEndian.PutUint64(f[:], uint64(r.Offset))
	if binary.LittleEndian.PutUint32(f[8:], r.Length); r.Load {
		f[12] = 1
	}
	return f
}

// Request decodes a request, unless it is out of range.
func (f *Frame) Request() (r Request, ok bool) {
	r = Request{int64(binary.LittleEndian.Uint64(f[:])), binary.LittleEndian.Uint32(f[8:]), f[12] == 1}
	return r, r.Offset >= 0 && r.Length <= MaxLength && f[12] <= 1
}

func (r *Reply) numbers() []*uint64 { return []*uint64{&r.Cached, &r.Fetched, &r.Size, &r.Evicted} }

// Frame encodes the reply.
func (r Reply) Frame() (f Frame) {
	for i, n := range r.numbers() {
		binary.LittleEndian.PutUint64(f[8*i:], *n)
	}
	f[messageOffset-1] = byte(r.Outcome)
	copy(f[messageOffset:], r.Message)
	return f
}

// Reply decodes a reply.
func (f *Frame) Reply() (r Reply) {
	for i, n := range r.numbers() {
		*n = binary.LittleEndian.Uint64(f[8*i:])
	}
	r.Outcome, r.Message = Outcome(f[messageOffset-1]), string(bytes.TrimRight(f[messageOffset:], "\x00"))
	return r
}
