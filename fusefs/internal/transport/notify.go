package transport

import (
	"slices"
	"sync"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// InodeNotify invalidates a node's attributes and, unless off < 0, a range of its pages. Length 0
// reaches to the end. It may wait for requests that read or write the pages.
func (d *Device) InodeNotify(node uint64, off, length int64) fuse.Status {
	d.emulated.bump(node)
	return d.notify(fuse.NOTIFY_INVAL_INODE, bytesOf(fuse.NotifyInvalInodeOut{Ino: node, Off: off, Length: length}), nil)
}

// unreadable is a byte of memory that faults. It is nil if there is none to be had.
var unreadable = sync.OnceValue(func() []byte {
	memory, _ := unix.Mmap(-1, 0, 1, unix.PROT_NONE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	return memory
})

// ExtendInode raises a file's i_size and changes no cached byte. It stores the file's last byte from
// unreadable memory: fuse_notify_store sets the size before it copies, and then fails with EFAULT.
// If it has no effect, the next attributes set the size. It may wait for the last page.
func (d *Device) ExtendInode(node, size uint64) {
	d.notify(fuse.NOTIFY_STORE_CACHE, bytesOf(fuse.NotifyStoreOut{Nodeid: node, Offset: size - 1, Size: 1}), unreadable())
}

// ExpireEntry ends the timeout of a directory entry. Mounts below it stay.
func (d *Device) ExpireEntry(node uint64, name string) (found bool) {
	const expireOnly = 1 // FUSE_EXPIRE_ONLY
	return d.entryNotify(node, name, expireOnly).Ok()
}

// ForgetEntry removes a dentry and its subtree from the cache, which detaches mounts there.
func (d *Device) ForgetEntry(node uint64, name string) { d.entryNotify(node, name, 0) }

// entryNotify invalidates a directory entry. It takes the kernel's lock on the directory.
func (d *Device) entryNotify(node uint64, name string, flags uint32) fuse.Status {
	if d.emulated.ignoresEntry(node, name) {
		return fuse.ENOENT
	}
	args := fuse.NotifyInvalEntryOut{Parent: node, NameLen: uint32(len(name)), Flags: flags}
	return d.notify(fuse.NOTIFY_INVAL_ENTRY, bytesOf(args), append([]byte(name), 0))
}

// Prune has the kernel reclaim those of the nodes that nothing uses. It may wait for their pages.
func (d *Device) Prune(nodes []uint64) {
	list := unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(nodes))), 8*len(nodes))
	d.notify(fuse.NOTIFY_PRUNE, bytesOf(fuse.NotifyPruneOut{Count: uint32(len(nodes))}), list)
}

// notify writes a notification, and does not read data itself. ENOENT means that the kernel has not
// cached its subject; any other error means that the mount is gone.
func (d *Device) notify(code int32, args, data []byte) fuse.Status {
	head := slices.Concat(bytesOf(fuse.OutHeader{Length: uint32(replyHeader + len(args) + len(data)), Status: -code}), args)
	var err error
	defer d.endNotification(d.beginNotification())
	// Not Write: it serializes writes, and this one may block.
	if closed := d.conn.Control(func(fd uintptr) { _, err = unix.Writev(int(fd), [][]byte{head, data}) }); closed != nil {
		return fuse.ENODEV
	}
	return fuse.ToStatus(err)
}

// bytesOf encodes a struct of fuse.h.
func bytesOf[T any](value T) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(&value)), unsafe.Sizeof(value))
}
