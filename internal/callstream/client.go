package callstream

import (
	"context"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/lazyctx"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/internal/waits"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// refusalLasts is how long a server that has refused the stream is not asked again on the same
// connection.
const refusalLasts = time.Minute

// Client carries calls to one server. It is safe for concurrent use.
type Client struct {
	ctx    context.Context
	conn   *grpc.ClientConn
	active atomic.Bool                  // run has been started and has not returned
	ready  atomic.Pointer[clientStream] // nil unless the server has accepted a stream
}

// NewClient returns a Client that works until ctx ends. Its first call opens the stream.
func NewClient(ctx context.Context, conn *grpc.ClientConn) *Client {
	return &Client{ctx: ctx, conn: conn}
}

// Invoke makes a call, with the errors of a unary RPC. If carried is false, the call has not run.
func (c *Client) Invoke(ctx context.Context, method string, request, reply protobuf.Message) (carried bool, err error) {
	s := c.ready.Load()
	if s == nil {
		if c.active.CompareAndSwap(false, true) {
			go c.run()
		}
		return false, nil
	}
	body, err := proto.Marshal(request)
	if err != nil || len(body) > maxRequest || ctx.Err() != nil {
		return false, nil // gRPC reports the errors
	}
	call := &clientCall{ctx: ctx, request: pb.CallRequest{Method: method, Body: body}, done: make(chan struct{})}
	call.deadline, _ = ctx.Deadline()
	if !s.add(call) {
		return false, nil
	}
	if err := lazyctx.Wait(ctx, call.done); err != nil {
		s.cancel(call)
		return true, status.FromContextError(err).Err()
	}
	if call.declined || call.err != nil {
		return !call.declined, call.err
	}
	if err := proto.UnmarshalReply(call.reply, reply); err != nil {
		return true, status.Errorf(codes.Internal, "cannot decode the reply: %v", err)
	}
	return true, nil
}

// run keeps one stream until it ends.
func (c *Client) run() {
	defer c.active.Store(false)
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	rpc, err := pb.NewCallsClient(c.conn).Carry(ctx, grpc.WaitForReady(true))
	state := c.conn.GetState()
	if err == nil {
		_, err = rpc.Recv()
	}
	if err != nil {
		refused, cancel := context.WithTimeout(ctx, refusalLasts)
		defer cancel()
		c.conn.WaitForStateChange(refused, state)
		return
	}
	s := &clientStream{rpc: rpc, wake: make(chan struct{}, 1), calls: map[uint64]*clientCall{}}
	go s.send(ctx)
	c.ready.Store(s)
	err = s.receive()
	c.ready.Store(nil)
	s.end(err)
}

type clientCall struct {
	ctx      context.Context
	request  pb.CallRequest
	deadline time.Time // zero: none
	done     chan struct{}

	// The receiver's until done is closed.
	reply    []byte
	declined bool
	err      error
}

type clientStream struct {
	rpc  pb.Calls_CarryClient
	wake chan struct{} // the sender has work

	mu       sync.Mutex
	calls    map[uint64]*clientCall // unanswered; nil once the stream has ended
	lastTag  uint64
	unsent   []*clientCall
	canceled []uint64
}

// add queues a call, unless the stream has ended.
func (s *clientStream) add(call *clientCall) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.calls == nil {
		return false
	}
	s.lastTag++
	call.request.Tag, s.calls[s.lastTag] = s.lastTag, call
	s.unsent = append(s.unsent, call)
	syncx.Notify(s.wake)
	return true
}

func (s *clientStream) cancel(call *clientCall) {
	s.mu.Lock()
	defer s.mu.Unlock()
	tag := call.request.Tag
	if i := slices.Index(s.unsent, call); i >= 0 {
		s.unsent = slices.Delete(s.unsent, i, i+1)
	} else if s.calls[tag] != nil {
		s.canceled = append(s.canceled, tag)
		syncx.Notify(s.wake)
	}
	delete(s.calls, tag)
}

// send has a goroutine of its own, because a caller could not give up a Send that blocks.
func (s *clientStream) send(ctx context.Context) {
	for {
		select {
		case <-s.wake:
		case <-ctx.Done():
			return
		}
		for batch := s.nextBatch(); batch != nil; batch = s.nextBatch() {
			if s.rpc.Send(batch) != nil {
				return // receive learns why
			}
		}
	}
}

// nextBatch returns nil if there is nothing to send.
func (s *clientStream) nextBatch() *pb.CallBatch {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.unsent) == 0 && len(s.canceled) == 0 {
		return nil
	}
	batch, bytes := &pb.CallBatch{Canceled: s.canceled}, 0
	for _, call := range s.unsent {
		if bytes += len(call.request.Body); bytes > maxRequest {
			break
		}
		if !call.deadline.IsZero() {
			call.request.TimeoutNs = max(int64(time.Until(call.deadline)), 1)
		}
		batch.Calls = append(batch.Calls, &call.request)
	}
	s.unsent, s.canceled = slices.Delete(s.unsent, 0, len(batch.Calls)), nil
	return batch
}

// receive returns why the stream has ended.
func (s *clientStream) receive() error {
	for {
		reply, err := s.rpc.Recv()
		if err == io.EOF {
			return status.Error(codes.Unavailable, "the master has closed the stream of calls")
		} else if err != nil {
			return err
		}
		s.deliver(reply)
	}
}

func (s *clientStream) deliver(reply *pb.CallReply) {
	s.mu.Lock()
	defer s.mu.Unlock()
	call := s.calls[reply.Tag]
	if call == nil { // it was canceled
		return
	}
	if reply.Recall != nil {
		waits.Of(call.ctx).Recalling(reply.Recall)
	}
	if call.reply == nil {
		call.reply = reply.Body
	} else {
		call.reply = append(call.reply, reply.Body...)
	}
	switch {
	case len(call.reply) > maxReply:
		call.err = status.Errorf(codes.ResourceExhausted, "the reply is larger than %d bytes", maxReply)
	case reply.More:
		return
	case reply.Code != 0:
		call.err = statusOf(reply)
	default:
		call.declined = reply.Declined
	}
	delete(s.calls, reply.Tag)
	close(call.done)
}

func statusOf(reply *pb.CallReply) error {
	st := status.New(codes.Code(reply.Code), string(reply.Body))
	if reply.Failure != nil {
		if detailed, err := st.WithDetails(reply.Failure); err == nil {
			st = detailed
		}
	}
	return st.Err()
}

// end fails the calls that were sent, and hands the others back.
func (s *clientStream) end(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, call := range s.unsent {
		call.declined = true
	}
	for _, call := range s.calls {
		if !call.declined {
			call.err = err
		}
		close(call.done)
	}
	s.calls, s.unsent, s.canceled = nil, nil, nil
}
