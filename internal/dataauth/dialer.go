package dataauth

import (
	"context"
	"net"
	"time"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/internal/samehost"
	"github.com/distrifs/distrifs/proto/pb"
)

// localTimeout bounds a handshake on a unix socket. Any user can bind the name and stay silent, so
// TCP must still fit into the time for which a request waits.
const localTimeout = 750 * time.Millisecond

// Dialer connects with a process's credentials, if it has any. The zero value has none.
type Dialer struct {
	Source *auth.Source
	// Network, if set, makes all connections. Otherwise they are TCP or unix sockets.
	Network auth.DialFunc
}

func (d Dialer) credentials() *auth.Credentials {
	if d.Source == nil {
		return nil
	}
	return d.Source.Credentials()
}

// mayFallBack reports whether this is a chunkserver whose peers may not have joined yet.
func (d Dialer) mayFallBack() bool {
	return d.credentials().Peer.Role == auth.RoleChunkserver && d.Source.Phase() == pb.SecurityPhase_PHASE_SERVERS
}

// Data connects to the data plane of a chunkserver.
func (d Dialer) Data(ctx context.Context, address string) (net.Conn, error) {
	network, plaintext := d.Network, d.Network
	if network == nil {
		network, plaintext = dial.TCP, samehost.Dial
	}
	if d.credentials() == nil {
		return plaintext(ctx, address)
	}
	if d.Network == nil {
		if conn, err := samehost.ConnectVerified(samehost.Data, address, d.verifyLocal(ctx)); err == nil {
			return conn, nil
		}
	}
	raw, err := network(ctx, address)
	if err != nil {
		return nil, err
	}
	conn, err := d.Source.Handshake(ctx, raw, auth.RoleChunkserver)
	switch {
	case err == nil:
		return conn, nil
	case d.mayFallBack():
		return plaintext(ctx, address)
	}
	return nil, err
}

// Loans connects to the socket for short-circuit reads of a chunkserver on this host.
func (d Dialer) Loans(address string) (*net.UnixConn, error) {
	if d.credentials() == nil {
		return samehost.Connect(samehost.Chunks, address)
	}
	return samehost.ConnectVerified(samehost.Chunks, address, d.verifyLocal(context.Background()))
}

func (d Dialer) verifyLocal(ctx context.Context) samehost.Verify {
	return func(conn *net.UnixConn) error {
		ctx, cancel := context.WithTimeout(ctx, localTimeout)
		defer cancel()
		_, err := d.Source.HandshakeLocal(ctx, conn, auth.RoleChunkserver)
		return err
	}
}

// Control connects to a master, for use with Source.DialOption. With credentials, it takes the unix
// socket of a master on this host whichever user that runs as.
func (d Dialer) Control(ctx context.Context, address string) (net.Conn, error) {
	if d.credentials() == nil {
		return samehost.DialControl(ctx, address)
	}
	return samehost.DialControlVerified(ctx, address, func(conn *net.UnixConn) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, localTimeout)
		defer cancel()
		return d.Source.Handshake(ctx, conn, auth.RoleMaster)
	})
}
