package transport

import (
	"encoding/binary"
	"slices"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// The data of a WRITE dies with the process that has read it. If it was the write-back of mapped
// pages, the kernel takes those for clean once it has any reply, so failing the request would lose
// their stores. But the pages are cached until then, and a successor asks the kernel for them.

const (
	notifyRetrieve = 5
	opNotifyReply  = 41

	headerNode  = 16
	writeOffset = headerEnd + 8 // fuse_write_in
	writeFlags  = headerEnd + 20

	// retrievalBit keeps the number of a NOTIFY_REPLY apart from those of the kernel's requests.
	retrievalBit = 1 << 62
)

func (m message) writesBack() bool {
	return m.op() == opWrite && m.size(writeFlags)&fuse.WRITE_CACHE != 0
}

// prefault precedes a read, once the mount has had a write-back. If the process is killed while the kernel
// copies a request to memory that needs a page fault, the kernel fails that request (__get_user_pages).
func (r *reader) prefault() {
	if !r.resident && r.d.mapped.Load() {
		for at := 0; at < len(r.in.Bytes); at += pageSize {
			r.in.Bytes[at] = 0
		}
		r.resident = true
	}
}

// retrieve completes an inherited WRITE with the present contents of its pages, and reports whether
// the kernel had them all. fuse_retrieve takes no page lock.
//
//	 0  uint32  total length (fuse.h: fuse_out_header, fuse_notify_retrieve_out)
//	 4  uint32  5: FUSE_NOTIFY_RETRIEVE
//	 8  uint64  0
//	16  uint64  number of the NOTIFY_REPLY
//	24  uint64  node
//	32  uint64  offset
//	40  uint32  size
func (r *reader) retrieve() bool {
	d, number, size := r.d, r.request.number()|retrievalBit, r.request.dataSize()
	defer d.retrieving.Done()
	m := make([]byte, 48)
	order := binary.NativeEndian
	order.PutUint32(m[0:], uint32(len(m)))
	order.PutUint32(m[4:], notifyRetrieve)
	order.PutUint64(m[16:], number)
	copy(m[24:32], r.request[headerNode:])
	copy(m[32:40], r.request[writeOffset:])
	order.PutUint32(m[40:], uint32(size))
	data := make(chan []byte, 1)
	d.retrievals.Store(number, data)
	defer d.retrievals.Delete(number)
	if !d.send(m).Ok() {
		return false
	}
	select {
	case r.parts[1] = <-data:
	case <-d.ended:
	}
	return len(r.parts[1]) == size
}

// AwaitRetrieved precedes a successor's first drop, which before Linux 6.16 would take those pages.
func (d *Device) AwaitRetrieved() { d.retrieving.Wait() }

// retrieved handles a NOTIFY_REPLY, whose head is as long as that of a WRITE. It needs no reply.
func (r *reader) retrieved() {
	if data, ok := r.d.retrievals.LoadAndDelete(r.request.number()); ok {
		data.(chan []byte) <- slices.Concat(r.parts[:]...)[requestHead:]
	}
}
