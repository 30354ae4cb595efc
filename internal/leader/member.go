package leader

import (
	"context"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// member is the connection to one address.
type member struct {
	address string
	given   bool
	conn    *grpc.ClientConn
	drop    context.CancelFunc

	// Guarded by Conn.mu.
	view      *pb.MasterView // nil unless its Watch stream is open
	refusal   error          // why it will not talk to this process; nil while it has a view
	answer    string         // the error with which it last declined to open the stream, if any
	dialError string         // why no connection could be made, if that was its last failure
	tried     bool           // it has answered or failed
	rewatch   func()         // ends its Watch stream, which is then opened again
}

// add connects to an address. It needs c.mu.
func (c *Conn) add(address string, given bool) error {
	conn, err := grpc.NewClient("passthrough:///"+address, c.options...)
	if err != nil {
		return err
	}
	ctx, drop := context.WithCancel(c.ctx)
	m := &member{address: address, given: given, conn: conn, drop: drop, rewatch: func() {}}
	c.members = append(c.members, m)
	c.watchers.Go(func() { c.follow(ctx, m) })
	return nil
}

// follow keeps m's view current until ctx ends, and then closes its connection.
func (c *Conn) follow(ctx context.Context, m *member) {
	defer m.conn.Close()
	show := func(view *pb.MasterView, err error) {
		c.update(func() {
			m.answer = ""
			if m.view == nil && len(status.Convert(err).Details()) > 0 { // only a master sends details
				m.answer = proto.ToFailure(proto.FromStatus(err)).Detail
			}
			m.view, m.refusal, m.dialError, m.tried = view, refusalOf(err), dialErrorOf(err), true
			c.seekLeader(view.GetLeader())
		})
	}
	delays := backoff.Reconnect.Start()
	// The first attempt reports a refused connection. Later ones leave the redialing to gRPC.
	for wait := false; ; wait = true {
		watch, cancel := context.WithCancel(ctx)
		c.mu.Lock()
		self := c.self
		m.rewatch = cancel
		c.mu.Unlock()
		stream, err := pb.NewMastersClient(m.conn).Watch(watch, self, grpc.WaitForReady(wait))
		for err == nil {
			var view *pb.MasterView
			if view, err = stream.Recv(); err == nil {
				show(view, nil)
				delays.Reset()
			}
		}
		cancel()
		show(nil, err)
		if delays.Wait(ctx) != nil {
			return
		}
	}
}

// refusalOf returns err if it is about credentials, the cluster, the clock or the release, and otherwise nil.
func refusalOf(err error) error {
	switch err = proto.FromStatus(err); proto.KindOf(err) {
	case proto.Unauthenticated, proto.WrongCluster, proto.Invalid:
		return err
	}
	if errors.Is(err, proto.ErrUnimplemented) {
		return proto.E(proto.NotSupported, "", "", proto.LacksMasters)
	}
	return nil
}

// Addresses returns the given addresses and those that members have announced.
func (c *Conn) Addresses() (addresses []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, m := range c.members {
		addresses = append(addresses, m.address)
	}
	return addresses
}
