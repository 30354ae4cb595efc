package state

import (
	"encoding/binary"
	"math"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
)

// The payload of a command, as it stands in the log. Integers are little-endian;
// nothing is padded. The operation code, length, index and checksum are the log's.
//
//	u8 u16 u32 u64 i64   integers of so many bits
//	flag                 u8: 0 or 1
//	bytes                u32 length, then so many bytes
//	uuid                 16 bytes
//	time                 i64 seconds, u32 nanoseconds (below 1e9)
//	list of x            u32 count, then so many x
//	header               u64 session, u32 slot, u64 sequence, u32 uid, u32 gid,
//	                     list of u32 (groups), time (now)
//
// Each command lists its payload in its method fields.
//
// An answer that a session's slot keeps:
//
//	u32 kind, u64 inode, u64 replaced, u32 nlink, flag, if 1 attr, list of chunk
//	attr   u64 inode, u32 mode, u32 nlink, u32 uid, u32 gid, u32 rdev, u64 size, u64 blocks,
//	       time atime, time mtime, time ctime, time btime, u64 change
//	chunk  u64 id, u64 version, u64 index, u64 inode, flag committed, list of u32 (chain)
//
// A command of a later version gets an operation code of its own.

// put appends the parts of a checkpoint record or an answer.
type put []byte

func (p *put) u8(v uint8)   { *p = append(*p, v) }
func (p *put) u16(v uint16) { *p = binary.LittleEndian.AppendUint16(*p, v) }
func (p *put) u32(v uint32) { *p = binary.LittleEndian.AppendUint32(*p, v) }
func (p *put) u64(v uint64) { *p = binary.LittleEndian.AppendUint64(*p, v) }

func (p *put) flag(v bool) {
	if v {
		p.u8(1)
	} else {
		p.u8(0)
	}
}

func (p *put) bytes(b []byte) {
	p.u32(uint32(len(b)))
	*p = append(*p, b...)
}

func (p *put) uuid(u uuid.UUID) { *p = append(*p, u[:]...) }

func (p *put) time(t Time) {
	p.u64(uint64(t.Sec))
	p.u32(t.Nsec)
}

func put32s[T ~uint32](p *put, list []T) {
	p.u32(uint32(len(list)))
	for _, v := range list {
		p.u32(uint32(v))
	}
}

// take reads what put has appended. The first part that is not there makes it bad;
// from then on it gives zeros. Lists and bytes are never longer than what is left.
type take struct {
	rest []byte
	bad  bool
}

func (t *take) next(n int) []byte {
	if t.bad || n > len(t.rest) {
		t.bad = true
		return nil
	}
	b := t.rest[:n:n]
	t.rest = t.rest[n:]
	return b
}

func (t *take) u8() uint8 {
	if b := t.next(1); b != nil {
		return b[0]
	}
	return 0
}

func (t *take) u16() uint16 {
	if b := t.next(2); b != nil {
		return binary.LittleEndian.Uint16(b)
	}
	return 0
}

func (t *take) u32() uint32 {
	if b := t.next(4); b != nil {
		return binary.LittleEndian.Uint32(b)
	}
	return 0
}

func (t *take) u64() uint64 {
	if b := t.next(8); b != nil {
		return binary.LittleEndian.Uint64(b)
	}
	return 0
}

func (t *take) flag() bool {
	v := t.u8()
	t.bad = t.bad || v > 1
	return v == 1
}

// count reads the length of a list whose elements take at least so many bytes each.
func (t *take) count(each int) int {
	n := t.u32()
	if uint64(n)*uint64(each) > uint64(len(t.rest)) {
		t.bad = true
		return 0
	}
	return int(n)
}

// bytes gives a copy, nil for none.
func (t *take) bytes() []byte { return append([]byte(nil), t.next(t.count(1))...) }

func (t *take) uuid() (u uuid.UUID) {
	copy(u[:], t.next(len(u)))
	return u
}

func (t *take) time() Time {
	v := Time{Sec: int64(t.u64()), Nsec: t.u32()}
	t.bad = t.bad || v.Nsec > 999_999_999
	return v
}

func take32s[T ~uint32](t *take) []T {
	n := t.count(4)
	if n == 0 {
		return nil
	}
	list := make([]T, n)
	for i := range list {
		list[i] = T(t.u32())
	}
	return list
}

func (t *take) inode() proto.InodeID { return proto.InodeID(t.u64()) }

// encodeResult appends the part of an answer that a slot keeps.
func encodeResult(dst []byte, r *Result) []byte {
	p := (*put)(&dst)
	p.u32(uint32(r.Kind))
	p.u64(uint64(r.Inode))
	p.u64(uint64(r.Replaced))
	p.u32(r.Nlink)
	p.flag(r.Attr != Attr{})
	if a := &r.Attr; *a != (Attr{}) {
		p.u64(uint64(a.Inode))
		for _, v := range []uint32{a.Mode, a.Nlink, a.UID, a.GID, a.Rdev} {
			p.u32(v)
		}
		p.u64(a.Size)
		p.u64(a.Blocks)
		for _, v := range []Time{a.Atime, a.Mtime, a.Ctime, a.Btime} {
			p.time(v)
		}
		p.u64(a.Change)
	}
	p.u32(uint32(len(r.Chunks)))
	for i := range r.Chunks {
		c := &r.Chunks[i]
		p.u64(uint64(c.ID))
		p.u64(uint64(c.Version))
		p.u64(c.Index)
		p.u64(uint64(c.Inode))
		p.flag(c.Committed)
		put32s(p, c.Chain)
	}
	return dst
}

// decodeResult is the inverse of encodeResult; false: these are not its bytes.
func decodeResult(b []byte) (r Result, ok bool) {
	t := &take{rest: b}
	kind := t.u32()
	t.bad = t.bad || kind > math.MaxUint16
	r.Kind, r.Inode, r.Replaced, r.Nlink = proto.Kind(kind), t.inode(), t.inode(), t.u32()
	if t.flag() {
		r.Attr = Attr{
			Inode: t.inode(), Mode: t.u32(), Nlink: t.u32(), UID: t.u32(), GID: t.u32(), Rdev: t.u32(),
			Size: t.u64(), Blocks: t.u64(),
			Atime: t.time(), Mtime: t.time(), Ctime: t.time(), Btime: t.time(), Change: t.u64(),
		}
		t.bad = t.bad || r.Attr == Attr{}
	}
	const chunkBytes = 4*8 + 1 + 4
	if n := t.count(chunkBytes); n > 0 {
		r.Chunks = make([]Chunk, n)
		for i := range r.Chunks {
			r.Chunks[i] = Chunk{
				ID: proto.ChunkID(t.u64()), Version: proto.Version(t.u64()), Index: t.u64(), Inode: t.inode(),
				Committed: t.flag(), Chain: take32s[proto.NodeID](t),
			}
		}
	}
	return r, !t.bad && len(t.rest) == 0
}
