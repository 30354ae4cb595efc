package leader

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// fakeMaster shows the view that a test gives it. Status replies with its name; Fsck and StatFS
// never reply.
type fakeMaster struct {
	pb.UnimplementedMastersServer
	pb.UnimplementedMasterServer
	name     string
	server   *grpc.Server
	listener *bufconn.Listener

	mu       sync.Mutex
	view     *pb.MasterView // nil: Watch stays silent
	changed  chan struct{}
	watchers int
}

func (f *fakeMaster) show(view *pb.MasterView) {
	f.mu.Lock()
	f.view = view
	close(f.changed)
	f.changed = make(chan struct{})
	f.mu.Unlock()
	synctest.Wait()
}

func (f *fakeMaster) watching(delta int) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.watchers += delta
	return f.watchers
}

func (f *fakeMaster) Watch(_ *pb.WatchMastersRequest, stream grpc.ServerStreamingServer[pb.MasterView]) error {
	f.watching(1)
	defer f.watching(-1)
	for {
		f.mu.Lock()
		view, changed := f.view, f.changed
		f.mu.Unlock()
		if view != nil {
			if err := stream.Send(view); err != nil {
				return err
			}
		}
		select {
		case <-changed:
		case <-stream.Context().Done():
			return nil
		}
	}
}

func (f *fakeMaster) Status(context.Context, *pb.StatusRequest) (*pb.StatusReply, error) {
	return &pb.StatusReply{Cluster: f.name}, nil
}

func (f *fakeMaster) StatFS(ctx context.Context, _ *pb.StatFSRequest) (*pb.StatFSReply, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func (f *fakeMaster) Fsck(_ *pb.FsckRequest, stream grpc.ServerStreamingServer[pb.FsckFinding]) error {
	<-stream.Context().Done()
	return nil
}

func (f *fakeMaster) leads(epoch uint64, group ...string) *fakeMaster {
	f.show(&pb.MasterView{Cluster: "ours", Serving: true, Epoch: epoch, Address: f.name, Addresses: group})
	return f
}

func (f *fakeMaster) follows(reason string, group ...string) *fakeMaster {
	f.show(&pb.MasterView{Cluster: "ours", Reason: reason, Address: f.name, Addresses: group})
	return f
}

func (f *fakeMaster) kill() {
	f.server.Stop()
	synctest.Wait()
}

type network struct {
	t       *testing.T
	masters sync.Map // address to *fakeMaster
}

func simulate(t *testing.T, test func(*testing.T, *network)) {
	synctest.Test(t, func(t *testing.T) { test(t, &network{t: t}) })
}

func (n *network) start(name string) *fakeMaster { return n.serve(name, true) }

func (n *network) serve(name string, groups bool) *fakeMaster {
	f := &fakeMaster{name: name, server: grpc.NewServer(), listener: bufconn.Listen(1 << 16), changed: make(chan struct{})}
	pb.RegisterMasterServer(f.server, f)
	if groups {
		pb.RegisterMastersServer(f.server, f)
	}
	n.masters.Store(name, f)
	go f.server.Serve(f.listener)
	n.t.Cleanup(f.server.Stop)
	return f
}

func (n *network) dial(cluster, addresses string) *Conn {
	c, err := DialAs(&pb.WatchMastersRequest{Cluster: cluster}, addresses, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Dial, MinConnectTimeout: time.Second}),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			if f, ok := n.masters.Load(strings.TrimPrefix(address, "alias-")); ok {
				return f.(*fakeMaster).listener.DialContext(ctx)
			}
			return nil, errors.New("connection refused")
		}))
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { c.Close() })
	synctest.Wait()
	return c
}

func answeredBy(c *Conn) (string, error) {
	reply, err := pb.NewMasterClient(c).Status(context.Background(), &pb.StatusRequest{})
	return reply.GetCluster(), proto.FromStatus(err)
}

// expectRoute checks that a call reaches the named master without any delay.
func expectRoute(t *testing.T, c *Conn, want string) {
	t.Helper()
	began := time.Now()
	if got, err := answeredBy(c); got != want || time.Since(began) != 0 {
		t.Fatalf("answered by %q after %v (%v), want %q at once", got, time.Since(began), err, want)
	}
}

func expectRefusal(t *testing.T, c *Conn, kind proto.Kind, text string) {
	t.Helper()
	if got, err := answeredBy(c); proto.KindOf(err) != kind || !strings.Contains(err.Error(), text) {
		t.Fatalf("answered by %q with %v, want %v with %q", got, err, kind, text)
	}
}

// hang starts a call and a stream that get no reply, and returns a channel for their errors.
func hang(ctx context.Context, c *Conn) chan error {
	ended := make(chan error, 2)
	go func() {
		_, err := pb.NewMasterClient(c).StatFS(ctx, &pb.StatFSRequest{})
		ended <- proto.FromStatus(err)
	}()
	go func() {
		stream, err := pb.NewMasterClient(c).Fsck(ctx, &pb.FsckRequest{})
		if err == nil {
			_, err = stream.Recv()
		}
		ended <- proto.FromStatus(err)
	}()
	synctest.Wait()
	return ended
}

func expectEnded(t *testing.T, ended chan error, kind proto.Kind) {
	t.Helper()
	synctest.Wait()
	if len(ended) != 2 {
		t.Fatalf("%d of 2 calls have ended", len(ended))
	}
	for range 2 {
		if err := <-ended; proto.KindOf(err) != kind {
			t.Errorf("a call ended with %v, want %v", err, kind)
		}
	}
}

var abc = []string{"a", "b", "c"}

func (n *network) group() (a, b, c *fakeMaster) {
	return n.start("a").leads(1, abc...), n.start("b").follows("", abc...), n.start("c").follows("", abc...)
}

func TestAnyMemberLeadsToTheLeader(t *testing.T) {
	simulate(t, func(t *testing.T, n *network) {
		n.group()
		for _, given := range []string{"a", "b", "dead,c", "a,b,c", "alias-b"} {
			c := n.dial("", given)
			expectRoute(t, c, "a")
			if c.Target() != "a" || c.Err() != nil {
				t.Errorf("given %s: target %q, error %v", given, c.Target(), c.Err())
			}
		}
	})
}

func TestAFollowerCanBeAsked(t *testing.T) {
	simulate(t, func(t *testing.T, n *network) {
		n.group()
		reply, err := pb.NewMasterClient(n.dial("", "a").Member("b")).Status(t.Context(), &pb.StatusRequest{})
		if reply.GetCluster() != "b" {
			t.Errorf("answered by %q with %v, want b", reply.GetCluster(), err)
		}
	})
}

func TestCallsEndWithTheirRoute(t *testing.T) {
	for name, depose := range map[string]func(a, b *fakeMaster){
		"killed":       func(a, _ *fakeMaster) { a.kill() },
		"stepped down": func(a, _ *fakeMaster) { a.follows("", abc...) },
		"silent":       func(_, b *fakeMaster) { b.leads(2, abc...) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, n *network) {
				a, b, _ := n.group()
				c := n.dial("", "a")
				ended, changed := hang(context.Background(), c), c.Changed()
				depose(a, b)
				expectEnded(t, ended, proto.Unavailable)
				<-changed
				b.leads(2, abc...)
				expectRoute(t, c, "b")
			})
		})
	}
}

func TestCancellationAndCloseAreNotFailovers(t *testing.T) {
	simulate(t, func(t *testing.T, n *network) {
		a, _, _ := n.group()
		c := n.dial("", "a")
		ctx, cancel := context.WithCancel(context.Background())
		ended := hang(ctx, c)
		cancel()
		expectEnded(t, ended, proto.Interrupted)

		a.follows("", abc...)
		ended = hang(context.Background(), c)
		c.Close()
		expectEnded(t, ended, proto.Interrupted)
	})
}

func TestCallWaitsForALeader(t *testing.T) {
	simulate(t, func(t *testing.T, n *network) {
		a, b, third := n.group()
		c := n.dial("", "a,b,c")
		a.kill()
		const election = 777 * time.Millisecond
		began := time.Now()
		time.AfterFunc(election, func() { b.leads(2, abc...) })
		if got, err := answeredBy(c); got != "b" || time.Since(began) != election {
			t.Fatalf("answered by %q after %v: %v", got, time.Since(began), err)
		}
		time.Sleep(time.Second)

		b.kill()
		third.follows("only 1 of 3\nmasters", abc...)
		began = time.Now()
		expectRefusal(t, c, proto.Unavailable, `a, b: unreachable; c: "only 1 of 3\nmasters"`)
		if waited := time.Since(began); waited != MaxWait {
			t.Errorf("waited %v", waited)
		}
	})
}

func TestSoleMasterNeedsNoView(t *testing.T) {
	simulate(t, func(t *testing.T, n *network) {
		c := n.dial("", "a")
		expectRefusal(t, c, proto.Unavailable, "connection refused")
		a := n.start("a")
		time.Sleep(time.Second)
		expectRoute(t, c, "a")

		ended := hang(context.Background(), c)
		b := n.start("b").follows("", "a", "b")
		a.leads(1, "a", "b")
		if len(ended) != 0 {
			t.Fatalf("growing ended a call: %v", <-ended)
		}
		b.leads(2, "a", "b")
		expectEnded(t, ended, proto.Unavailable)
		expectRoute(t, c, "b")
	})
}

// A master of 0.1.0 lacks the service that names the leader.
func TestOldMasterIsRefusedUntilItIsUpgraded(t *testing.T) {
	simulate(t, func(t *testing.T, n *network) {
		old := n.serve("a", false)
		c := n.dial("ours", "b,a") // a single address is called anyway
		expectRefusal(t, c, proto.NotSupported, "older than release 0.5.0")
		old.kill()
		n.start("a").follows("", "a", "c")
		n.start("c").leads(2, "a", "c")
		time.Sleep(time.Second)
		expectRoute(t, c, "c")
	})
}

func TestMembersComeAndGo(t *testing.T) {
	simulate(t, func(t *testing.T, n *network) {
		a, b, third := n.group()
		c := n.dial("", "alias-a")
		if a.watching(0) != 1 || third.watching(0) != 1 {
			t.Fatalf("%d streams to a and %d to c, want one each", a.watching(0), third.watching(0))
		}
		a.leads(1, "a", "b")
		b.follows("", "a", "b")
		if third.watching(0) != 0 {
			t.Error("a removed member is still watched")
		}
		n.start("d").leads(2, "b", "d")
		b.follows("", "b", "d") // a has gone silent
		expectRoute(t, c, "d")
		if a.watching(0) != 1 {
			t.Error("the given address was dropped")
		}
	})
}

func TestOnlyLiveEpochsCount(t *testing.T) {
	simulate(t, func(t *testing.T, n *network) {
		n.start("a").leads(5)
		b := n.start("b").leads(9)
		c := n.dial("ours", "a,b")
		expectRoute(t, c, "b")
		b.kill()
		expectRoute(t, c, "a")
	})
}

func TestWipedMasterIsIgnored(t *testing.T) {
	for _, cluster := range []string{"", "ours"} {
		simulate(t, func(t *testing.T, n *network) {
			n.start("a").show(&pb.MasterView{Cluster: "new", Serving: true, Epoch: 99})
			b := n.start("b")
			c := n.dial(cluster, "a,b")
			if c.Err() == nil {
				t.Fatal("routed to a lone master before the others have answered")
			}
			b.follows("electing", abc...)
			expectRefusal(t, c, proto.Unavailable, "b: electing")
			b.leads(2, abc...)
			expectRoute(t, c, "b")
			b.kill()
			expectRefusal(t, c, proto.Unavailable, "a: belongs to another cluster")
		})
	}
}

func TestRestoredMasterIsChosenBesideASurvivor(t *testing.T) {
	simulate(t, func(t *testing.T, n *network) {
		n.start("a").leads(99)
		n.start("b").follows("no quorum", abc...)
		expectRoute(t, n.dial("", "a,b,c"), "a")
	})
}

func TestLoneMasterIsChosenDespiteASilentAddress(t *testing.T) {
	simulate(t, func(t *testing.T, n *network) {
		n.start("a").leads(1)
		n.start("silent")
		if got, err := answeredBy(n.dial("", "silent,a")); got != "a" {
			t.Fatalf("answered by %q: %v", got, err)
		}
	})
}

func TestListOfTwoClustersIsRefused(t *testing.T) {
	simulate(t, func(t *testing.T, n *network) {
		n.group()
		x := n.start("x")
		c := n.dial("", "b,x")
		if c.Err() == nil {
			t.Fatal("routed before an address outside the group has answered")
		}
		x.show(&pb.MasterView{Cluster: "theirs", Serving: true, Epoch: 99, Address: "x", Addresses: []string{"x", "y"}})
		expectRefusal(t, c, proto.WrongCluster, "b belongs to cluster ours, but x to cluster theirs")
		expectRoute(t, n.dial("ours", "b,x"), "a")

		x.show(&pb.MasterView{Cluster: "theirs", Serving: true, Address: "x"})
		n.start("lone").leads(1)
		expectRefusal(t, n.dial("", "lone,x"), proto.WrongCluster, "list the masters of one cluster")
	})
}

func TestWrongAddresses(t *testing.T) {
	simulate(t, func(t *testing.T, n *network) {
		a, _, _ := n.group()
		expectRefusal(t, n.dial("other", "b"), proto.WrongCluster, "belongs to cluster ours")
		expectRefusal(t, n.dial("other", "b,c"), proto.WrongCluster, "belongs to cluster ours")
		expectRefusal(t, n.dial("other", "b,dead"), proto.Unavailable, "another cluster")
		if a.watching(0) != 0 {
			t.Error("learned an address from another cluster")
		}
		n.start("lone").leads(1)
		expectRoute(t, n.dial("other", "lone"), "lone") // which refuses the caller itself
	})
}

func TestParseAddresses(t *testing.T) {
	got, err := ParseAddresses(" a:1, [::1]:2,,a:1,name,")
	if want := []string{"a:1", "[::1]:2", "name"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v", got, err)
	}
	long := ""
	for i := range MaxAddresses + 1 {
		long += fmt.Sprintf("a:%d,", i)
	}
	for _, bad := range []string{"", " , ", long} {
		if got, err := ParseAddresses(bad); proto.KindOf(err) != proto.Invalid {
			t.Errorf("%q: got %q, %v", bad, got, err)
		}
	}
}

func TestSuccessorRemembersTheGroupAndItsCluster(t *testing.T) {
	simulate(t, func(t *testing.T, n *network) {
		a, b := n.start("a").leads(1, "a"), n.start("b")
		var known Group
		first := n.dial("", "a")
		first.Remember(Group{}, func(g Group) { known = g })
		a.leads(1, "a", "b")
		b.leads(2, "b")
		a.kill()
		first.Close()

		n.start("a").show(&pb.MasterView{Cluster: "theirs", Serving: true, Epoch: 9, Address: "a"})
		second := n.dial("", "a")
		second.Remember(known, func(Group) {})
		synctest.Wait()
		expectRoute(t, second, "b")
	})
}
