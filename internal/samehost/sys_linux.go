package samehost

import "golang.org/x/sys/unix"

// supported reports whether the host has abstract unix sockets.
const supported = true

func peerUID(fd int) (uint32, error) {
	peer, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
	if err != nil {
		return 0, err
	}
	return peer.Uid, nil
}

// forceSendBuffer sets the send buffer regardless of net.core.wmem_max. It needs CAP_NET_ADMIN.
func forceSendBuffer(fd, bytes int) error {
	return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, bytes)
}

func newMemoryFile() (fd int, err error) {
	return unix.MemfdCreate("distrifs", unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
}

func sealSize(fd int) error {
	_, err := unix.FcntlInt(uintptr(fd), unix.F_ADD_SEALS, unix.F_SEAL_SHRINK|unix.F_SEAL_GROW)
	return err
}

// cannotShrink also refuses huge pages: reading them can fault, and their inode numbers could match
// those of another process's memory.
func cannotShrink(fd int) bool {
	var fs unix.Statfs_t
	if unix.Fstatfs(fd, &fs) != nil || fs.Type != unix.TMPFS_MAGIC {
		return false
	}
	seals, err := unix.FcntlInt(uintptr(fd), unix.F_GET_SEALS, 0)
	return err == nil && seals&unix.F_SEAL_SHRINK != 0
}
