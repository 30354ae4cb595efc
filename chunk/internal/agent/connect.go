package agent

import (
	"time"

	"google.golang.org/grpc"
	grpcbackoff "google.golang.org/grpc/backoff"
	"google.golang.org/grpc/keepalive"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A silent connection to the master is replaced after 14 s, whatever its dead-after time.
const (
	pingAfter   = 10 * time.Second // the least that gRPC allows
	pingTimeout = 4 * time.Second
)

// reconnect keeps delays short, because I/O waits for chunkservers after a master restart.
var reconnect = backoff.Policy{Min: 50 * time.Millisecond, Max: 150 * time.Millisecond, Jitter: 0.5}

// connect leaves the master's name to the dialer, which resolves it for every new connection.
func (a *agent) connect() (*leader.Conn, error) {
	redial := grpcbackoff.Config{BaseDelay: reconnect.Min, MaxDelay: reconnect.Max, Multiplier: 1.6, Jitter: 0.2}
	conn, err := leader.DialAs(a.describe(), a.Master,
		a.Source.DialOption(),
		grpc.WithContextDialer(a.Dial),
		grpc.WithStaticStreamWindowSize(proto.StreamWindow),
		grpc.WithStaticConnWindowSize(proto.ConnectionWindow),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: pingAfter, Timeout: pingTimeout, PermitWithoutStream: true}),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: redial, MinConnectTimeout: callTimeout}))
	if err != nil {
		return nil, &proto.Error{Kind: proto.Invalid, Op: "connect to master", Subject: a.Master, Err: err}
	}
	return conn, nil
}

// describe returns what every master is told, also one that a restore has replaced.
func (a *agent) describe() *pb.WatchMastersRequest {
	self := &pb.WatchMastersRequest{Chunkserver: true, Address: a.Address}
	if m := a.identity.Membership(); m != nil {
		self.Cluster, self.Node, self.Restored = m.Cluster.String(), uint32(m.Node), a.store.RestoreMark().GetEpoch()
	}
	return self
}
