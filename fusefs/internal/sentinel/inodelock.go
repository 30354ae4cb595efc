package sentinel

import (
	"encoding/binary"
	"fmt"

	"golang.org/x/sys/unix"
)

// AwaitLock returns once the inode lock of a regular file has been free, and changes nothing. It fails unless the
// helper may open file handles, which takes CAP_DAC_READ_SEARCH.
func (t *Toucher) AwaitLock(node uint64, generation uint32) error {
	if t == nil {
		return errNoHelper
	}
	h := &t.lockers[node%uint64(len(t.lockers))]
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.run(job{kind: jobLock, device: t.device, fd: int(generation), number: node})
}

// takeLock is the helper's part. The kernel refuses a default ACL for a regular file under that lock, and
// without a request (vfs_set_acl).
func takeLock(dir int, node uint64, generation uint32) error {
	const handleType = 0x81 // see fuse_encode_fh
	const acl = "\x02\x00\x00\x00" + "\x01\x00\x00\x00\xff\xff\xff\xff" + "\x04\x00\x00\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff"
	handle, _ := binary.Append(nil, binary.NativeEndian, []uint32{uint32(node >> 32), uint32(node), generation})
	if err := unix.Fchdir(dir); err != nil { // the call takes no O_PATH descriptor
		return err
	}
	defer unix.Chdir("/")
	fd, err := unix.OpenByHandleAt(unix.AT_FDCWD, unix.NewFileHandle(handleType, handle), unix.O_PATH|unix.O_CLOEXEC)
	if err == unix.ESTALE { // the kernel has forgotten the inode
		return nil
	} else if err != nil {
		return err
	}
	defer unix.Close(fd)
	err = unix.Setxattr(fmt.Sprintf("/proc/self/fd/%d", fd), "system.posix_acl_default", []byte(acl), 0)
	if err == unix.EACCES || err == unix.EPERM || err == unix.EOPNOTSUPP { // the others come before the lock
		return nil
	}
	return err
}
