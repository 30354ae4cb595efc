package mountpoint

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/proto"
)

// Device is the path of the FUSE device.
const Device = "/dev/fuse"

// Options describe a mount to the kernel.
type Options struct {
	Source, Subtype string
	Flags           uintptr // of mount(2)
	Data            string  // of mount(2), without the descriptor and the owner
	Helper          string  // the same settings for fusermount3 -o
}

// Attach mounts a filesystem and returns its FUSE descriptor.
func Attach(mountpoint string, opts *Options) (int, error) {
	if os.Geteuid() == 0 {
		return attachDirectly(mountpoint, opts)
	}
	return attachByHelper(mountpoint, opts)
}

// attachDirectly calls mount(2), which needs root but no helper program.
func attachDirectly(mountpoint string, opts *Options) (int, error) {
	fd, err := unix.Open(Device, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, fmt.Errorf("open %s: %w; load the module (modprobe fuse) or give the container access to the device", Device, err)
	}
	data := fmt.Sprintf("fd=%d,rootmode=%o,user_id=%d,group_id=%d,%s", fd, unix.S_IFDIR, os.Geteuid(), os.Getegid(), opts.Data)
	err = unix.Mount(opts.Source, mountpoint, "fuse."+opts.Subtype, opts.Flags, data)
	if err != nil {
		unix.Close(fd)
		return -1, fmt.Errorf("mount %s: %w; a container needs the SYS_ADMIN capability to mount", mountpoint, err)
	}
	return fd, nil
}

// attachByHelper mounts through the set-user-ID fusermount3, which sends the descriptor on a socket.
func attachByHelper(mountpoint string, opts *Options) (int, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return -1, err
	}
	ours, theirs := os.NewFile(uintptr(pair[0]), "fusermount3"), os.NewFile(uintptr(pair[1]), "fusermount3")
	defer ours.Close()
	defer theirs.Close()
	if err := mounts.Fusermount(theirs, "-o", opts.Helper, "--", mountpoint); err != nil {
		return -1, fmt.Errorf("mount %s: %w", mountpoint, err)
	}
	return receiveDescriptor(pair[0])
}

// receiveDescriptor takes one descriptor from a socket.
func receiveDescriptor(socket int) (int, error) {
	control := make([]byte, unix.CmsgSpace(4))
	_, n, _, _, err := unix.Recvmsg(socket, make([]byte, 1), control, unix.MSG_CMSG_CLOEXEC)
	if err != nil {
		return -1, fmt.Errorf("receive a descriptor from fusermount3: %w", err)
	}
	messages, err := unix.ParseSocketControlMessage(control[:n])
	if err == nil && len(messages) == 1 {
		if fds, err := unix.ParseUnixRights(&messages[0]); err == nil && len(fds) == 1 {
			return fds[0], nil
		}
	}
	return -1, proto.E(proto.Malformed, "receive a descriptor from fusermount3", "", "unexpected message")
}

// Unmount removes a mount. It fails with Busy if the mount is in use.
func Unmount(mountpoint string) error { return mounts.Unmount(mountpoint, 0) }

// Detach unmounts lazily, even if the mount is in use or dead.
func Detach(mountpoint string) error { return mounts.Unmount(mountpoint, unix.MNT_DETACH) }
