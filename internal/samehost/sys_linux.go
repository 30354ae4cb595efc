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
