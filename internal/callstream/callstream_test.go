package callstream

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const getXattr = pb.Master_GetXattr_FullMethodName

// fixture is a client and a server, whose GetXattr does what the attribute's name says.
type fixture struct {
	pb.UnimplementedMasterServer
	t        *testing.T
	client   *Client
	conn     *grpc.ClientConn
	server   *grpc.Server
	stopping chan struct{}
	release  chan struct{}
	running  atomic.Int32
	streams  atomic.Int32

	network sync.Mutex
	stalled chan struct{} // not nil: the server's writes wait for it
}

var errMissing = proto.E(proto.NoAttr, "get", "x", "it was never set")

func (f *fixture) GetXattr(ctx context.Context, req *pb.GetXattrRequest) (*pb.GetXattrReply, error) {
	switch string(req.Name) {
	case "fail":
		return nil, errMissing
	case "method":
		method, _ := grpc.Method(ctx)
		return &pb.GetXattrReply{Value: []byte(method)}, nil
	case "large":
		return &pb.GetXattrReply{Value: pattern(int(req.Inode))}, nil
	case "wait":
		select {
		case <-f.release:
		case <-ctx.Done():
			return nil, proto.Interrupted
		}
	}
	return &pb.GetXattrReply{Value: req.Name}, nil
}

func pattern(n int) []byte { return bytes.Repeat([]byte("0123456"), n/7) }

// stallingConn is the server's end of the connection.
type stallingConn struct {
	net.Conn
	f *fixture
}

func (c stallingConn) Write(p []byte) (int, error) {
	c.f.network.Lock()
	stalled := c.f.stalled
	c.f.network.Unlock()
	if stalled != nil {
		<-stalled
	}
	return c.Conn.Write(p)
}

type stallingListener struct {
	net.Listener
	f *fixture
}

func (l stallingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return stallingConn{conn, l.f}, err
}

func (f *fixture) stall() (resume func()) {
	f.network.Lock()
	defer f.network.Unlock()
	stalled := make(chan struct{})
	f.stalled = stalled
	return func() { close(stalled) }
}

func run(t *testing.T, carries bool, test func(*testing.T, *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{t: t, server: grpc.NewServer(), stopping: make(chan struct{}), release: make(chan struct{})}
		if carries {
			calls := NewServer(Config{
				Intercept: func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
					reply, err := handle(ctx, req)
					return reply, proto.ToStatus(err)
				},
				Carries:  func(method string) bool { return method == getXattr },
				Running:  func(context.Context) *atomic.Int32 { return &f.running },
				Stopping: f.stopping,
			})
			pb.RegisterMasterServer(calls, f)
			pb.RegisterCallsServer(f.server, calls)
		}
		listener := bufconn.Listen(1 << 16)
		go f.server.Serve(stallingListener{listener, f})
		defer f.server.Stop()
		var err error
		f.conn, err = grpc.NewClient("passthrough:///master", grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithStaticStreamWindowSize(proto.StreamWindow), grpc.WithStaticConnWindowSize(proto.ConnectionWindow),
			grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }),
			grpc.WithStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
				f.streams.Add(1)
				return open(ctx, desc, conn, method, opts...)
			}))
		if err != nil {
			t.Fatal(err)
		}
		defer f.conn.Close()
		f.client = NewClient(t.Context(), f.conn)
		if r := f.get(t.Context(), "first"); r.carried {
			t.Fatal("a call was carried before the server was ready")
		}
		synctest.Wait()
		test(t, f)
	})
}

type result struct {
	value   []byte
	carried bool
	err     error
}

func (f *fixture) invoke(ctx context.Context, method string, req *pb.GetXattrRequest) result {
	reply := &pb.GetXattrReply{}
	carried, err := f.client.Invoke(ctx, method, req, reply)
	return result{reply.Value, carried, err}
}

func (f *fixture) get(ctx context.Context, name string) result {
	return f.invoke(ctx, getXattr, &pb.GetXattrRequest{Name: []byte(name)})
}

// start returns once the call can get no further.
func (f *fixture) start(ctx context.Context, name string) <-chan result {
	done := make(chan result, 1)
	go func() { done <- f.get(ctx, name) }()
	synctest.Wait()
	return done
}

func (f *fixture) want(r result, value string, code codes.Code) {
	f.t.Helper()
	if !r.carried || string(r.value) != value || status.Code(r.err) != code {
		f.t.Errorf("got %.20q, carried %v, %v; want %.20q, %v", r.value, r.carried, r.err, value, code)
	}
}

func (f *fixture) wantRunning(n int32) {
	f.t.Helper()
	if synctest.Wait(); f.running.Load() != n {
		f.t.Errorf("%d calls are running, want %d", f.running.Load(), n)
	}
}

func TestResultsAreThoseOfUnaryCalls(t *testing.T) {
	run(t, true, func(t *testing.T, f *fixture) {
		f.want(f.get(t.Context(), ""), "", codes.OK)
		f.want(f.get(t.Context(), "method"), getXattr, codes.OK)
		got, want := status.Convert(f.get(t.Context(), "fail").err), status.Convert(proto.ToStatus(errMissing))
		if !protobuf.Equal(got.Proto(), want.Proto()) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestASlowCallHoldsUpNoOther(t *testing.T) {
	run(t, true, func(t *testing.T, f *fixture) {
		slow := f.start(t.Context(), "wait")
		var others sync.WaitGroup
		for i := range 100 {
			others.Go(func() { f.want(f.get(t.Context(), fmt.Sprint(i)), fmt.Sprint(i), codes.OK) })
		}
		others.Wait()
		close(f.release)
		f.want(<-slow, "wait", codes.OK)
		f.wantRunning(0)
	})
}

func TestASmallReplyOvertakesALargeOne(t *testing.T) {
	run(t, true, func(t *testing.T, f *fixture) {
		const size = 8 << 20
		rpc := f.rawStream()
		rpc.Send(&pb.CallBatch{Calls: []*pb.CallRequest{request(1, &pb.GetXattrRequest{Name: []byte("large"), Inode: size})}})
		synctest.Wait()
		rpc.Send(&pb.CallBatch{Calls: []*pb.CallRequest{request(2, &pb.GetXattrRequest{})}})
		synctest.Wait()
		before := 0
		for reply, err := rpc.Recv(); reply.GetTag() != 2; reply, err = rpc.Recv() {
			if before += len(reply.GetBody()); err != nil || before > 2*proto.StreamWindow {
				t.Fatalf("%d bytes came before the small reply: %v", before, err)
			}
		}
		f.want(f.invoke(t.Context(), getXattr, &pb.GetXattrRequest{Name: []byte("large"), Inode: size}), string(pattern(size)), codes.OK)
		f.want(f.invoke(t.Context(), getXattr, &pb.GetXattrRequest{Name: []byte("large"), Inode: maxReply + 7}), "", codes.ResourceExhausted)
	})
}

func (f *fixture) rawStream() pb.Calls_CarryClient {
	rpc, err := pb.NewCallsClient(f.conn).Carry(f.t.Context())
	if err == nil {
		_, err = rpc.Recv()
	}
	if err != nil {
		f.t.Fatal(err)
	}
	return rpc
}

func request(tag uint64, req *pb.GetXattrRequest) *pb.CallRequest {
	body, _ := protobuf.Marshal(req)
	return &pb.CallRequest{Tag: tag, Method: getXattr, Body: body}
}

func TestCancellationReachesTheHandler(t *testing.T) {
	run(t, true, func(t *testing.T, f *fixture) {
		ctx, cancel := context.WithCancel(t.Context())
		done := f.start(ctx, "wait")
		f.wantRunning(1)
		cancel()
		f.want(<-done, "", codes.Canceled)
		f.wantRunning(0)
	})
}

// The deadline must hold at the server even if the client is paused, and so cancels nothing.
func TestTheServerKeepsTheDeadline(t *testing.T) {
	run(t, true, func(t *testing.T, f *fixture) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		began := time.Now()
		f.want(f.get(neverDone{ctx}, "wait"), "", codes.DeadlineExceeded)
		if took := time.Since(began); took != time.Second {
			t.Errorf("it took %v", took)
		}
	})
}

type neverDone struct{ context.Context }

func (neverDone) Done() <-chan struct{} { return nil }

func TestCallersGiveUpOnAStalledConnection(t *testing.T) {
	run(t, true, func(t *testing.T, f *fixture) {
		resume := f.stall() // no window is reopened
		for range 100 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			f.want(f.get(ctx, string(pattern(maxRequest-16))), "", codes.DeadlineExceeded)
			cancel()
		}
		s := f.client.ready.Load()
		s.mu.Lock()
		if len(s.calls)+len(s.unsent) > 0 {
			t.Errorf("%d calls are remembered, and %d queued", len(s.calls), len(s.unsent))
		}
		s.mu.Unlock()
		resume()
		f.want(f.get(t.Context(), "again"), "again", codes.OK)
	})
}

func TestWhatTheStreamCannotTakeIsHandedBack(t *testing.T) {
	run(t, true, func(t *testing.T, f *fixture) {
		handedBack := func(what string, r result) {
			if r.carried || r.err != nil {
				t.Errorf("%s: carried %v, %v", what, r.carried, r.err)
			}
		}
		handedBack("a large request", f.get(t.Context(), string(pattern(2*maxRequest))))
		handedBack("another method", f.invoke(t.Context(), pb.Master_Operate_FullMethodName, &pb.GetXattrRequest{}))
		var waiting sync.WaitGroup
		for range MaxRunning {
			waiting.Go(func() { f.want(f.get(t.Context(), "wait"), "wait", codes.OK) })
		}
		f.wantRunning(MaxRunning)
		handedBack("a call beyond the limit", f.get(t.Context(), "x"))
		close(f.release)
		waiting.Wait()
		f.wantRunning(0)
	})
}

func TestAnOlderServerIsRarelyAsked(t *testing.T) {
	run(t, false, func(t *testing.T, f *fixture) {
		for range 90 {
			if time.Sleep(refusalLasts / 60); f.get(t.Context(), "x").carried {
				t.Fatal("a call was carried")
			}
		}
		if n := f.streams.Load(); n != 2 {
			t.Errorf("%d streams were opened, want 2", n)
		}
	})
}

func TestAStoppingServerAnswersItsCalls(t *testing.T) {
	run(t, true, func(t *testing.T, f *fixture) {
		running := f.start(t.Context(), "wait")
		close(f.stopping)
		synctest.Wait()
		refused := f.start(t.Context(), "x")
		close(f.release)
		f.want(<-running, "wait", codes.OK)
		if r := <-refused; !r.carried || r.err == nil {
			t.Errorf("a call after the stop: carried %v, %v", r.carried, r.err)
		}
		f.server.GracefulStop()
	})
}

func TestABrokenStreamEndsItsCalls(t *testing.T) {
	run(t, true, func(t *testing.T, f *fixture) {
		done := f.start(t.Context(), "wait")
		f.server.Stop()
		f.want(<-done, "", codes.Unavailable)
		f.wantRunning(0)
	})
}

func TestMalformedCalls(t *testing.T) {
	run(t, true, func(t *testing.T, f *fixture) {
		rpc := f.rawStream()
		rpc.Send(&pb.CallBatch{Calls: []*pb.CallRequest{{Tag: 1, Method: getXattr, Body: []byte{0xff}}}, Canceled: []uint64{7}})
		if reply, err := rpc.Recv(); codes.Code(reply.GetCode()) != codes.Internal {
			t.Errorf("a request that cannot be decoded: %v, %v", reply, err)
		}
		waits := request(2, &pb.GetXattrRequest{Name: []byte("wait")})
		rpc.Send(&pb.CallBatch{Calls: []*pb.CallRequest{waits, waits}})
		if reply, err := rpc.Recv(); err == nil {
			t.Errorf("a repeated tag: %v", reply)
		}
		f.wantRunning(0)
	})
}
