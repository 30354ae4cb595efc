package chunk

import (
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"

	"github.com/distrifs/distrifs/internal/again"
	"github.com/distrifs/distrifs/proto"
)

// A silent connection to the master is replaced after 14 s, whatever its dead-after time.
const (
	pingAfter   = 10 * time.Second // the least that gRPC allows
	pingTimeout = 4 * time.Second
)

// connect leaves the master's name to the dialer, which resolves it for every new connection.
func (a *agent) connect() (*grpc.ClientConn, error) {
	conn, err := grpc.NewClient("passthrough:///"+a.master,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(a.dial),
		grpc.WithStaticStreamWindowSize(proto.StreamWindow),
		grpc.WithStaticConnWindowSize(proto.ConnectionWindow),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: pingAfter, Timeout: pingTimeout, PermitWithoutStream: true}),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: again.Connecting, MinConnectTimeout: callTimeout}))
	if err != nil {
		return nil, &proto.Error{Kind: proto.Invalid, Op: "connect to master", Subject: a.master, Err: err}
	}
	return conn, nil
}
