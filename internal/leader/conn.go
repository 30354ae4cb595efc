package leader

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/callstream"
	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// MaxWait is how long a call waits for a leader. It covers the replacement of a silent one.
	MaxWait = 2 * time.Second

	// discoveryTime is how long a lone master waits to be chosen while other given addresses have
	// not answered.
	discoveryTime = time.Second
)

var errClosed = status.Error(codes.Canceled, "the connection to the masters is closed")

// Conn is a connection to whichever master leads. It is safe for concurrent use.
type Conn struct {
	given     string
	options   []grpc.DialOption
	ctx       context.Context // ends with Close
	stop      context.CancelFunc
	watchers  sync.WaitGroup
	contacted chan struct{}         // closed once a member has answered or failed
	route     atomic.Pointer[route] // never nil; replaced under mu

	mu         sync.Mutex
	self       *pb.WatchMastersRequest // replaced, never modified
	members    []*member               // the given ones first
	cluster    string                  // empty until known
	met        bool                    // a member that is not of another cluster has answered
	discovered bool                    // discoveryTime has passed
	updated    chan struct{}           // closed by the next update; nil unless Contact waits
	learned    []func(Group)           // see Remember
	published  Group                   // its last argument
	redialing  bool                    // a timer of keepRedialing is set
	redials    backoff.Backoff
}

// route is a period during which calls go to one member, or to none.
type route struct {
	member  *member            // nil: no leader is known
	refusal error              // if member is nil and waiting is futile
	calls   *callstream.Client // to member
	ctx     context.Context
	end     context.CancelFunc
}

// Dial returns a connection to the masters in a comma-separated list. It does not wait for them.
// The options apply to the connection to each member, and may replace dial.TCP.
func Dial(addresses string, opts ...grpc.DialOption) (*Conn, error) {
	return DialAs(&pb.WatchMastersRequest{}, addresses, opts...)
}

// DialAs is Dial for a caller that describes itself to every master. If the description names a
// cluster, only that one's masters count.
func DialAs(self *pb.WatchMastersRequest, addresses string, opts ...grpc.DialOption) (*Conn, error) {
	given, err := ParseAddresses(addresses)
	if addresses == "" { // gRPC accepts this with a custom dialer
		given, err = []string{""}, nil
	}
	if err != nil {
		return nil, err
	}
	c := &Conn{given: strings.Join(given, ","), self: self, cluster: self.Cluster, contacted: make(chan struct{}), redials: backoff.Reconnect.Start()}
	c.options = slices.Concat([]grpc.DialOption{grpc.WithContextDialer(dial.TCP), proto.ClientCodec()}, opts, []grpc.DialOption{grpc.WithChainUnaryInterceptor(transmit)})
	c.ctx, c.stop = context.WithCancel(context.Background())
	c.route.Store(c.newRoute(nil, nil))
	c.update(func() {
		for _, address := range given {
			if err = c.add(address, true); err != nil {
				return
			}
		}
	})
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	if len(given) > 1 {
		c.watchers.Go(func() {
			select {
			case <-time.After(discoveryTime):
				c.update(func() { c.discovered = true })
			case <-c.ctx.Done():
			}
		})
	}
	return c, nil
}

// Close ends all calls and closes the connections. It may be repeated, and always returns nil.
func (c *Conn) Close() error {
	c.update(c.stop)
	c.watchers.Wait()
	return nil
}

// SetCluster names the cluster that the caller has joined. Until then, the first leader decides.
func (c *Conn) SetCluster(id string) { c.update(func() { c.cluster = id }) }

// Describe replaces the description of DialAs, and the cluster. The member that calls go to is told
// only with its next stream, because ending this one would end the route.
func (c *Conn) Describe(self *pb.WatchMastersRequest) {
	c.update(func() {
		if c.cluster = self.Cluster; protobuf.Equal(self, c.self) {
			return
		}
		c.self = self
		for _, m := range c.members {
			if m != c.route.Load().member {
				m.rewatch()
			}
		}
	})
}

// Target returns the address that calls go to, or the given list while no leader is known.
func (c *Conn) Target() string {
	if m := c.route.Load().member; m != nil {
		return m.address
	}
	return c.given
}

// Changed returns a channel that is closed when the present route ends, or when a leader is found.
// A retry loop takes it before an attempt, and cuts its delay short when it is closed.
func (c *Conn) Changed() <-chan struct{} { return c.route.Load().ctx.Done() }

// Invoke implements grpc.ClientConnInterface.
func (c *Conn) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	r, err := c.await(ctx)
	if err != nil {
		return err
	}
	return c.explain(ctx, r, r.member.conn.Invoke(ctx, method, args, reply, append(slices.Clip(opts), routed{route: r})...))
}

// routed marks a call that follows a route, unlike one to a particular member.
type routed struct {
	grpc.EmptyCallOption
	route *route
}

// clientRequest is a request for the filesystem, as opposed to one of an operator or a server.
type clientRequest interface {
	protobuf.Message
	GetCaller() *pb.Caller
}

// transmit sends a call, which ends with its route if it has one. It is the last interceptor, so that
// those of the dial options see each call, whether the route's stream carries it or not.
func transmit(ctx context.Context, method string, args, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	var r *route
	for _, opt := range opts {
		if mark, ok := opt.(routed); ok {
			r = mark.route
		}
	}
	if r == nil {
		return invoke(ctx, method, args, reply, conn, opts...)
	}
	if request, ok := args.(clientRequest); ok {
		if carried, err := r.calls.Invoke(ctx, method, request, reply.(protobuf.Message)); carried {
			return err
		}
	}
	call, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.ctx, cancel)()
	return invoke(call, method, args, reply, conn, opts...)
}

// NewStream implements grpc.ClientConnInterface.
func (c *Conn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	r, err := c.await(ctx)
	if err != nil {
		return nil, err
	}
	call, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(r.ctx, cancel)
	context.AfterFunc(call, func() { stop() })
	inner, err := r.member.conn.NewStream(call, desc, method, opts...)
	if err != nil {
		cancel()
		return nil, c.explain(ctx, r, err)
	}
	return &stream{ClientStream: inner, conn: c, route: r, caller: ctx, release: cancel, oneReply: !desc.ServerStreams}, nil
}

// await returns a route that has a member.
func (c *Conn) await(ctx context.Context) (*route, error) {
	var limit <-chan time.Time
	for {
		r := c.route.Load()
		switch {
		case r.member != nil:
			return r, nil
		case r.refusal != nil:
			return nil, proto.ToStatus(r.refusal)
		case limit == nil:
			limit = time.After(MaxWait)
		}
		select {
		case <-r.ctx.Done():
			if c.ctx.Err() != nil {
				return nil, errClosed
			}
		case <-limit:
			if err := c.Err(); err != nil {
				return nil, proto.ToStatus(err)
			}
			limit = nil
		case <-ctx.Done():
			return nil, status.FromContextError(ctx.Err()).Err()
		}
	}
}

// explain turns errors that are not a master's reply into Unavailable: the cancellation that the end
// of a route causes, and a failed handshake once the cluster has been met.
func (c *Conn) explain(caller context.Context, r *route, err error) error {
	if status.Code(err) == codes.Unavailable && refusalOf(err) != nil && c.hasMet() {
		return proto.ToStatus(proto.E(proto.Unavailable, "", "", proto.ToFailure(refusalOf(err)).Detail))
	}
	if err == nil || r.ctx.Err() == nil || caller.Err() != nil || c.ctx.Err() != nil || status.Code(err) != codes.Canceled {
		return err
	}
	return proto.ToStatus(proto.E(proto.Unavailable, "", "", "master "+printable.Name(r.member.address)+" is not the leader, or is unreachable"))
}

func (c *Conn) hasMet() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.met
}

// stream is a stream that ends with its route.
type stream struct {
	grpc.ClientStream
	conn     *Conn
	route    *route
	caller   context.Context
	release  context.CancelFunc
	oneReply bool
}

func (s *stream) SendMsg(message any) error {
	return s.conn.explain(s.caller, s.route, s.ClientStream.SendMsg(message))
}

func (s *stream) RecvMsg(message any) error {
	err := s.ClientStream.RecvMsg(message)
	if err != nil || s.oneReply {
		s.release()
	}
	return s.conn.explain(s.caller, s.route, err)
}
