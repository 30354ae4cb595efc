package transport

import (
	"slices"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// The data of a WRITE dies with the process that has read it. If it was the write-back of mapped
// pages, the kernel takes those for clean once it has any reply, so failing the request would lose
// their stores. But the pages are cached until then, and a successor asks the kernel for them.

// retrievalBit keeps the number of a NOTIFY_REPLY apart from those of the kernel's requests.
const retrievalBit = 1 << 62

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
func (r *reader) retrieve() bool {
	d, number, size := r.d, r.request.number()|retrievalBit, r.request.dataSize()
	defer d.retrieving.Done()
	args := fuse.NotifyRetrieveOut{NotifyUnique: number, Nodeid: r.request.header().Node, Offset: r.request.offset(), Size: uint32(size)}
	data := make(chan []byte, 1)
	d.retrievals.Store(number, data)
	defer d.retrievals.Delete(number)
	if !d.notify(fuse.NOTIFY_RETRIEVE_CACHE, bytesOf(args), nil).Ok() {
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
