package meta

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The tests run a whole master on a disk in memory, over connections in memory, in
// fake time, with fake chunkservers and clients that speak the real protocol.

// cluster is a master with who talks to it.
type cluster struct {
	dialable []*fakeNode // guarded by mu, unlike nodes, which tests replace at will

	t      *testing.T
	cfg    Config
	disk   *disk.Mem
	master *Master
	conn   *grpc.ClientConn
	nodes  []*fakeNode

	mu         sync.Mutex
	transcript []string
	copying    map[uint32]int // copies under way that a chunkserver takes part in
	most       int            // of them, ever, at one chunkserver
}

// inCluster runs a test with a new cluster of n chunkservers in fake time.
func inCluster(t *testing.T, n int, cfg Config, test func(c *cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, disk: disk.NewMem(), cfg: cfg}
		c.cfg.Dir = "/master"
		if testing.Verbose() {
			c.cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), nil))
		}
		c.start()
		defer c.stop()
		for range n {
			c.addNode()
		}
		synctest.Wait()
		test(c)
	})
}

func (c *cluster) start() {
	c.t.Helper()
	c.cfg.FS, c.cfg.Dial = c.disk, c.dialNode
	master, err := Open(context.Background(), c.cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	c.master = master
	listener := bufconn.Listen(1 << 20)
	go func() {
		if err := master.Serve(listener); err != nil {
			c.t.Error(err)
		}
	}()
	c.conn, err = grpc.NewClient("passthrough:///master", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }))
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) stop() {
	for _, n := range c.nodes {
		n.kill()
	}
	c.conn.Close()
	if err := c.master.Close(); err != nil {
		c.t.Error(err)
	}
}

// copies counts a copy between chunkservers until done.
func (c *cluster) copies(nodes ...uint32) (done func()) {
	count := func(by int) {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.copying == nil {
			c.copying = map[uint32]int{}
		}
		for _, n := range nodes {
			c.copying[n] += by
			c.most = max(c.most, c.copying[n])
		}
	}
	count(1)
	return func() { count(-1) }
}

// dialNode finds that a chunkserver's port refuses, or that its host is silent.
func (c *cluster) dialNode(_ context.Context, address string) (net.Conn, error) {
	c.mu.Lock()
	nodes := c.dialable
	c.mu.Unlock()
	for _, n := range nodes {
		n.mu.Lock()
		refuses := n.address == address && n.refuses
		n.mu.Unlock()
		if refuses {
			return nil, syscall.ECONNREFUSED
		}
	}
	return nil, context.DeadlineExceeded
}

func (c *cluster) note(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.transcript = append(c.transcript, fmt.Sprintf(format, args...))
}

// take gives the transcript since the last call, in lines.
func (c *cluster) take() string {
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	text := strings.Join(c.transcript, "\n")
	c.transcript = nil
	return text
}

// status asks the master.
func (c *cluster) status() *pb.StatusReply {
	c.t.Helper()
	reply, err := pb.NewMasterClient(c.conn).Status(c.t.Context(), &pb.StatusRequest{})
	if err != nil {
		c.t.Fatal(err)
	}
	return reply
}

// client is a client with a session.
type client struct {
	c        *cluster
	welcome  *pb.Welcome
	cancel   context.CancelFunc
	ended    chan struct{}
	events   chan *pb.SessionEvent
	stream   grpc.BidiStreamingClient[pb.SessionRequest, pb.SessionEvent]
	sending  sync.Mutex  // of stream
	mute     atomic.Bool // it sends no keepalives
	sequence uint64
	uid      uint32
	size     uint64 // of the files it writes; at least 100 bytes
}

func (c *cluster) connect(hello *pb.Hello) *client {
	c.t.Helper()
	one := c.dial(hello)
	event := <-one.events
	if one.welcome = event.GetWelcome(); one.welcome == nil {
		c.t.Fatalf("no welcome but %v", event)
	}
	return one
}

// dial opens a session stream, keeping it alive every 2 s.
func (c *cluster) dial(hello *pb.Hello) *client {
	c.t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	one := &client{c: c, cancel: cancel, ended: make(chan struct{}), events: make(chan *pb.SessionEvent, 1000)}
	stream, err := pb.NewMasterClient(c.conn).Session(ctx)
	if err != nil {
		c.t.Fatal(err)
	}
	one.stream = stream
	if hello.Levels == nil {
		hello.Levels = proto.SupportedLevels().Wire()
	}
	if err := one.send(&pb.SessionRequest{Request: &pb.SessionRequest_Hello{Hello: hello}}); err != nil {
		c.t.Fatal(err)
	}
	go func() {
		defer close(one.events)
		for {
			event, err := stream.Recv()
			if err != nil {
				return
			}
			if event.GetAlive() == nil {
				one.events <- event
			}
		}
	}()
	go func() {
		defer close(one.ended)
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(2 * time.Second):
			}
			if one.mute.Load() {
				continue
			}
			if one.send(&pb.SessionRequest{Request: &pb.SessionRequest_KeepAlive{KeepAlive: &pb.KeepAlive{}}}) != nil {
				return
			}
		}
	}()
	return one
}

func (one *client) send(request *pb.SessionRequest) error {
	one.sending.Lock()
	defer one.sending.Unlock()
	return one.stream.Send(request)
}

// vanish ends the stream without a goodbye.
func (one *client) vanish() {
	one.cancel()
	<-one.ended
	for range one.events {
	}
}

func (one *client) api() pb.MasterClient { return pb.NewMasterClient(one.c.conn) }

// asks is the caller of a request that reads.
func (one *client) asks() *pb.Caller { return &pb.Caller{Session: one.welcome.Session, Uid: one.uid} }

// changes is the caller of the next change, in slot 1.
func (one *client) changes() *pb.Caller {
	one.sequence++
	return &pb.Caller{Session: one.welcome.Session, Slot: 1, Sequence: one.sequence, Uid: one.uid}
}

// must fails the test when a call failed.
func must[T any](t *testing.T) func(reply T, err error) T {
	return func(reply T, err error) T {
		t.Helper()
		if err != nil {
			t.Fatal(proto.FromStatus(err))
		}
		return reply
	}
}

// wantKind fails the test unless the call failed with that kind.
func wantKind(t *testing.T, err error, kind proto.Kind) {
	t.Helper()
	if got := proto.KindOf(proto.FromStatus(err)); got != kind {
		t.Errorf("got %v (%v), want %v", got, err, kind)
	}
}

// file makes a file with an assigned chunk and leaves it open.
func (one *client) file(name string) *pb.CreateReply {
	one.c.t.Helper()
	reply := must[*pb.CreateReply](one.c.t)(one.api().Create(one.c.t.Context(), &pb.CreateRequest{
		Caller: one.changes(), Parent: 1, Name: []byte(name), Mode: 0o644, Exclusive: true, Open: true, Assign: true, Flags: 2,
	}))
	if reply.Chunk == nil {
		one.c.t.Fatal("no chunk was assigned")
	}
	return reply
}

// write does what a chain write does, then commits.
func (one *client) write(f *pb.CreateReply) {
	one.c.t.Helper()
	for _, r := range f.Chunk.Chain {
		one.c.node(r.Node).hold(&pb.ReplicaState{Chunk: f.Chunk.Chunk, Version: f.Chunk.Version}, true)
	}
	one.commitFirst(f)
}

func (one *client) commitFirst(f *pb.CreateReply) {
	one.c.t.Helper()
	must[*pb.AttrReply](one.c.t)(one.api().Commit(one.c.t.Context(), &pb.CommitRequest{
		Caller: one.changes(), Inode: f.Attr.Inode, Size: max(100, one.size), Chunks: []uint64{f.Chunk.Chunk},
	}))
	synctest.Wait()
}

// locate gives the location of a file's chunk 0.
func (one *client) locate(f *pb.CreateReply) *pb.ChunkLocation {
	one.c.t.Helper()
	reply := must[*pb.ChunkLocations](one.c.t)(one.api().GetChunkLocation(one.c.t.Context(), &pb.GetChunkLocationRequest{
		Caller: one.asks(), Inode: f.Attr.Inode, Count: 1,
	}))
	if len(reply.Chunks) != 1 {
		one.c.t.Fatalf("%d locations", len(reply.Chunks))
	}
	return reply.Chunks[0]
}

// show writes a location as "version: chain", members that must not be used in brackets.
func show(l *pb.ChunkLocation) string {
	var members []string
	for _, r := range l.Chain {
		if r.Address == "" {
			members = append(members, fmt.Sprintf("(%d)", r.Node))
		} else {
			members = append(members, fmt.Sprint(r.Node))
		}
	}
	return fmt.Sprintf("%d: %s", l.Version, strings.Join(members, " "))
}

// invoke serves a call by the row of its method, without a connection.
func invoke[R any](ctx context.Context, m *Master, method string, req any) (*R, error) {
	result, err := rpcs[method].call.serve(ctx, m, req)
	reply, _ := result.(*R)
	return reply, err
}
