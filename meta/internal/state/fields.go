package state

import (
	"encoding/binary"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
)

// codec writes or reads the payload of a command, so that one list of fields serves both
// directions. Each method handles one field in the notation of codec.go and returns the codec for
// the next. It is passed by value, which keeps it off the heap. Writing never changes a field.
type codec struct {
	data    []byte // written so far, or left to read
	op      Op     // selects among the formats of one command type
	reading bool
	bad     bool // a field was truncated or out of range; later fields stay zero
}

// writing returns a codec that appends to dst.
func writing(dst []byte) codec { return codec{data: dst} }

// require rejects what is being read unless ok. Call it in a statement of its own, because Go does
// not promise to evaluate ok after the calls that read its fields.
func (f codec) require(ok bool) codec {
	if f.reading && !ok {
		f.data, f.bad = nil, true
	}
	return f
}

// next reads n bytes. It returns nil if fewer are left.
func (f codec) next(n int) (codec, []byte) {
	if n > len(f.data) {
		return f.require(false), nil
	}
	b := f.data[:n]
	f.data = f.data[n:]
	return f, b
}

func (f codec) u8(v *uint8) codec {
	if !f.reading {
		f.data = append(f.data, *v)
		return f
	}
	f, b := f.next(1)
	if b != nil {
		*v = b[0]
	}
	return f
}

func (f codec) u32(v *uint32) codec {
	if !f.reading {
		f.data = binary.LittleEndian.AppendUint32(f.data, *v)
		return f
	}
	f, b := f.next(4)
	if b != nil {
		*v = binary.LittleEndian.Uint32(b)
	}
	return f
}

func (f codec) u64(v *uint64) codec {
	if !f.reading {
		f.data = binary.LittleEndian.AppendUint64(f.data, *v)
		return f
	}
	f, b := f.next(8)
	if b != nil {
		*v = binary.LittleEndian.Uint64(b)
	}
	return f
}

func (f codec) i64(v *int64) codec {
	n := uint64(*v)
	if f = f.u64(&n); f.reading {
		*v = int64(n)
	}
	return f
}

func (f codec) flag(v *bool) codec { return f.flags(v) }

// flags packs booleans into one byte, starting at the lowest bit.
func (f codec) flags(list ...*bool) codec {
	var packed uint8
	for i, v := range list {
		if *v {
			packed |= 1 << i
		}
	}
	if f = f.u8(&packed); f.reading {
		for i, v := range list {
			*v = packed&(1<<i) != 0
		}
	}
	return f.require(packed>>len(list) == 0)
}

// impliedBy handles a boolean that takes no bytes, because an op code of its own stands for it.
func (f codec) impliedBy(op Op, v *bool) codec {
	if f.reading {
		*v = f.op == op
	}
	return f
}

// count reads the length of a list whose elements take at least each bytes, and returns 0 if they
// cannot all be there.
func (f codec) count(each int) (codec, int) {
	var n uint32
	if f = f.u32(&n); uint64(n)*uint64(each) > uint64(len(f.data)) {
		return f.require(false), 0
	}
	return f, int(n)
}

// atMost bounds the length of the list that is read next.
func (f codec) atMost(limit int) codec {
	if !f.reading {
		return f
	}
	_, n := f.count(0)
	return f.require(n >= 0 && n <= limit)
}

// view reads bytes without copying them.
func (f codec) view() (codec, []byte) {
	f, n := f.count(1)
	return f.next(n)
}

// bytes reads a copy, which is nil if it is empty.
func (f codec) bytes(v *[]byte) codec {
	if !f.reading {
		f.data = append(binary.LittleEndian.AppendUint32(f.data, uint32(len(*v))), *v...)
		return f
	}
	f, b := f.view()
	*v = append([]byte(nil), b...)
	return f
}

func (f codec) text(v *string) codec {
	if !f.reading {
		f.data = append(binary.LittleEndian.AppendUint32(f.data, uint32(len(*v))), *v...)
		return f
	}
	f, b := f.view()
	*v = string(b)
	return f
}

func (f codec) uuid(v *uuid.UUID) codec {
	if !f.reading {
		f.data = append(f.data, v[:]...)
		return f
	}
	f, b := f.next(len(v))
	copy(v[:], b)
	return f
}

// listOf handles a list whose elements take at least each bytes. An empty list is read as nil.
func listOf[S ~[]T, T any](f codec, v *S, each int, element func(codec, *T) codec) codec {
	var n int
	if !f.reading {
		f.data = binary.LittleEndian.AppendUint32(f.data, uint32(len(*v)))
	} else if f, n = f.count(each); n > 0 {
		*v = make(S, n)
	}
	for i := range *v {
		f = element(f, &(*v)[i])
	}
	return f
}

func (f codec) time(v *Time) codec {
	f = f.i64(&v.Sec).u32(&v.Nsec)
	return f.require(v.Nsec <= 999_999_999)
}

func (f codec) header(v *Header) codec {
	f = f.session(&v.Session).u32(&v.Slot).u64(&v.Sequence).u32(&v.Cred.UID).u32(&v.Cred.GID)
	return listOf(f, &v.Cred.Groups, 4, codec.u32).time(&v.Now)
}

func (f codec) duration(v *time.Duration) codec    { return f.i64((*int64)(v)) }
func (f codec) inode(v *proto.InodeID) codec       { return f.u64((*uint64)(v)) }
func (f codec) chunk(v *proto.ChunkID) codec       { return f.u64((*uint64)(v)) }
func (f codec) version(v *proto.Version) codec     { return f.u64((*uint64)(v)) }
func (f codec) session(v *proto.SessionID) codec   { return f.u64((*uint64)(v)) }
func (f codec) epoch(v *proto.Epoch) codec         { return f.u64((*uint64)(v)) }
func (f codec) node(v *proto.NodeID) codec         { return f.u32((*uint32)(v)) }
func (f codec) snapshot(v *proto.SnapshotID) codec { return f.u32((*uint32)(v)) }

func (f codec) inodes(v *[]proto.InodeID) codec { return listOf(f, v, 8, codec.inode) }
func (f codec) chunks(v *[]proto.ChunkID) codec { return listOf(f, v, 8, codec.chunk) }
func (f codec) chain(v *[]proto.NodeID) codec   { return listOf(f, v, 4, codec.node) }

// chains are bounded, because the slices of empty ones would outweigh the payload.
func (f codec) chains(v *[][]proto.NodeID) codec {
	return listOf(f.atMost(MaxAssign), v, 4, codec.chain)
}

// loadValue reads a part of a checkpoint record that commands have too.
func loadValue[T any](l *loader, fields func(codec, *T) codec) (v T) {
	f := fields(codec{data: l.rest, reading: true}.require(!l.bad), &v)
	l.rest, l.bad = f.data, f.bad
	return v
}

// loadCommand reads a checkpoint record that is the payload of a command.
func loadCommand[T any, P commandPointer[T]](l *loader) P {
	c := loadValue(l, func(f codec, c *T) codec { return P(c).fields(f) })
	return &c
}
