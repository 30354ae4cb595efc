package callstream

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// maxIdle is how many goroutines of a stream wait for its next calls. A new one would have to grow
// its stack first, which costs as much as a small call.
const maxIdle = 4

var errStopping = proto.E(proto.Unavailable, "", "", "the master is being stopped")

// Config holds the dependencies of a Server. All fields are required.
type Config struct {
	// Intercept is the gRPC server's own unary interceptor.
	Intercept grpc.UnaryServerInterceptor
	// Carries selects the methods, by their full names.
	Carries func(method string) bool
	// Running returns the count of carried calls on the connection of a stream.
	Running func(context.Context) *atomic.Int32
	// Stopping ends the streams, once their calls are answered.
	Stopping <-chan struct{}
}

// Server implements pb.CallsServer for the services that are registered with it.
type Server struct {
	pb.UnimplementedCallsServer
	cfg     Config
	methods map[string]*method
}

// method is a unary handler.
type method struct {
	name    string
	service any
	handler grpc.MethodHandler
}

// NewServer returns a Server without services.
func NewServer(cfg Config) *Server { return &Server{cfg: cfg, methods: map[string]*method{}} }

// RegisterService implements grpc.ServiceRegistrar. It must precede the first stream.
func (s *Server) RegisterService(desc *grpc.ServiceDesc, service any) {
	for _, m := range desc.Methods {
		if name := "/" + desc.ServiceName + "/" + m.MethodName; s.cfg.Carries(name) {
			s.methods[name] = &method{name: name, service: service, handler: m.Handler}
		}
	}
}

// Carry serves one stream. It returns after the handlers of all its calls.
func (s *Server) Carry(rpc pb.Calls_CarryServer) error {
	if err := rpc.Send(&pb.CallReply{}); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(rpc.Context())
	defer cancel()
	st := &serverStream{
		Server: s, rpc: rpc, ctx: ctx, running: s.cfg.Running(ctx),
		work: make(chan *serverCall), sending: make(chan struct{}, 1), calls: map[uint64]*serverCall{},
	}
	defer st.drain()
	broken := make(chan error, 1)
	go func() { broken <- st.receive() }() // only the return of Carry interrupts a Recv
	select {
	case err := <-broken:
		cancel()
		return err
	case <-s.cfg.Stopping:
		return errStopping
	}
}

// serverCall is a call in progress. As a grpc.ServerTransportStream, it only tells its method.
type serverCall struct {
	grpc.ServerTransportStream
	stream  *serverStream
	request *pb.CallRequest
	method  *method // nil: the call is declined
	ctx     context.Context
	cancel  context.CancelFunc
	note    atomic.Pointer[pb.RecallWait] // that is about to be sent
}

func (c *serverCall) Method() string { return c.method.name }

type serverStream struct {
	*Server
	rpc      pb.Calls_CarryServer
	ctx      context.Context
	running  *atomic.Int32
	work     chan *serverCall // to an idle goroutine
	idle     atomic.Int32
	sending  chan struct{} // held as a lock across Send; it is taken in turn
	answered sync.WaitGroup

	mu      sync.Mutex
	calls   map[uint64]*serverCall // unanswered
	lastTag uint64
	closed  bool
}

// drain refuses further calls and waits for the others.
func (s *serverStream) drain() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.answered.Wait()
}

func (s *serverStream) receive() error {
	for {
		batch, err := s.rpc.Recv()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		for _, tag := range batch.Canceled {
			s.cancel(tag)
		}
		for _, request := range batch.Calls {
			call, err := s.begin(request)
			if err == errStopping { // Carry is waiting for earlier calls, which must not be canceled
				continue
			} else if err != nil {
				return err
			}
			s.dispatch(call)
		}
	}
}

func (s *serverStream) begin(request *pb.CallRequest) (*serverCall, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.closed:
		return nil, errStopping
	case request.Tag <= s.lastTag:
		return nil, proto.E(proto.Malformed, "", "", "the tags of calls must rise")
	}
	call := &serverCall{stream: s, request: request}
	if s.running.Add(1) <= MaxRunning {
		call.method = s.methods[request.Method]
	}
	if request.TimeoutNs != 0 {
		call.ctx, call.cancel = context.WithTimeout(s.ctx, time.Duration(request.TimeoutNs))
	} else {
		call.ctx, call.cancel = context.WithCancel(s.ctx)
	}
	s.lastTag, s.calls[request.Tag] = request.Tag, call
	s.answered.Add(1)
	return call, nil
}

func (s *serverStream) cancel(tag uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if call := s.calls[tag]; call != nil {
		call.cancel()
	}
}

func (s *serverStream) dispatch(call *serverCall) {
	if call.method == nil { // a client that reads no replies gets no further
		s.answer(call, &pb.CallReply{Declined: true})
		return
	}
	select {
	case s.work <- call:
	default:
		go s.serve(call)
	}
}

// serve runs a call, and then further ones unless enough goroutines are idle.
func (s *serverStream) serve(call *serverCall) {
	for call != nil {
		s.answer(call, s.handle(call))
		if call = nil; s.idle.Add(1) <= maxIdle {
			select {
			case call = <-s.work:
			case <-s.ctx.Done():
			}
		}
		s.idle.Add(-1)
	}
}

func (s *serverStream) handle(call *serverCall) *pb.CallReply {
	decode := func(request any) error {
		if err := protobuf.Unmarshal(call.request.Body, request.(protobuf.Message)); err != nil {
			return status.Errorf(codes.Internal, "cannot decode the request: %v", err)
		}
		return nil
	}
	m := call.method
	result, err := m.handler(m.service, grpc.NewContextWithServerTransportStream(call.ctx, call), decode, s.cfg.Intercept)
	if err != nil {
		if ended := call.ctx.Err(); ended != nil { // as gRPC does, whatever the handler made of that
			err = status.FromContextError(ended).Err()
		}
		return errorReply(err)
	}
	body, err := proto.Marshal(result.(protobuf.Message))
	if err != nil {
		return errorReply(status.Errorf(codes.Internal, "cannot encode the reply: %v", err))
	}
	return &pb.CallReply{Body: body}
}

func errorReply(err error) *pb.CallReply {
	st := status.Convert(err)
	reply := &pb.CallReply{Code: uint32(st.Code()), Body: []byte(st.Message())}
	for _, detail := range st.Details() {
		if failure, ok := detail.(*pb.Failure); ok {
			reply.Failure = failure
		}
	}
	return reply
}

// answer sends a reply and ends its call.
func (s *serverStream) answer(call *serverCall, reply *pb.CallReply) {
	reply.Tag = call.request.Tag
	for reply.Code == 0 && len(reply.Body) > pieceSize {
		s.send(&pb.CallReply{Tag: reply.Tag, Body: reply.Body[:pieceSize], More: true})
		reply.Body = reply.Body[pieceSize:]
	}
	s.send(reply)
	s.mu.Lock()
	delete(s.calls, reply.Tag)
	s.mu.Unlock()
	call.cancel()
	s.running.Add(-1)
	s.answered.Done()
}

func (s *serverStream) send(reply *pb.CallReply) {
	s.sending <- struct{}{}
	defer func() { <-s.sending }()
	if s.ctx.Err() == nil {
		_ = s.rpc.Send(reply) // a failure ends the stream, which receive notices
	}
}
