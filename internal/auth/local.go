package auth

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"time"

	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/proto"
)

// Processes of one host authenticate with TLS and then use the unix socket in plaintext, so that
// they can pass descriptors. Anybody can bind an abstract socket and relay the handshake, so each
// side then says inside TLS where and who it is, the client first:
//
//	 0  36  the kernel's boot id
//	36   4  the sender's user id, little-endian
//
// The receiver compares that with its own boot id and with what the kernel says about the other end.
// A relay passes only if it runs as the sender's user on the sender's host, where it could read the
// key anyway. The two sides alternate, so TLS cannot have buffered any of the plaintext.
const (
	bootIDSize  = 36
	bindingSize = bootIDSize + 4
)

func binding(uid uint32) ([]byte, error) {
	var boot [bootIDSize]byte
	id, err := boottime.BootID()
	copy(boot[:], id)
	return binary.LittleEndian.AppendUint32(boot[:], uid), err
}

func sendBinding(c *Conn) error {
	own, err := binding(uint32(os.Geteuid()))
	if err == nil {
		_, err = c.Write(own)
	}
	return err
}

func checkBinding(c *Conn, socket *net.UnixConn) error {
	uid, uidErr := peerUID(socket)
	want, bootErr := binding(uid)
	got := make([]byte, bindingSize)
	_, err := io.ReadFull(c, got)
	if err = errors.Join(uidErr, bootErr, err); err == nil && string(got) != string(want) {
		return proto.E(proto.Unauthenticated, "", "", "the peer is not the process at the other end of the local socket")
	}
	return err
}

// HandshakeLocal authenticates a server on this host and leaves conn in plaintext. The caller must
// be the next to send. It closes conn on failure.
func (s *Source) HandshakeLocal(ctx context.Context, conn *net.UnixConn, role Role) (Peer, error) {
	ctx, cancel := context.WithTimeout(ctx, HandshakeTimeout)
	defer cancel()
	c, err := s.Handshake(ctx, conn, role)
	if err != nil {
		return Peer{}, err
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	if err = sendBinding(c); err == nil {
		err = checkBinding(c, conn)
	}
	if !stop() {
		err = ctx.Err()
	}
	if err != nil {
		conn.Close()
		return Peer{}, err
	}
	return c.Peer, nil
}
