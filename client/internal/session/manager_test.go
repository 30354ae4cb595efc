package session_test

import (
	"context"
	"errors"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/session/sessiontest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/memcluster"
)

// run runs a test in fake time with one session.
func run(t *testing.T, test func(*testing.T, *memcluster.Cluster, *session.Manager, *session.Session)) {
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.Start(t, memcluster.Options{Replicas: 1})
		m := session.New(sessiontest.Config(t, cluster.Conn()))
		test(t, cluster, m, sessiontest.Run(t, m, session.Handler{}))
	})
}

func mkdir(ctx context.Context, m *session.Manager, name string) error {
	_, _, err := session.Mutate(ctx, m, fstypes.Cred{}, "mkdir", proto.Ref{Text: name}, func(ctx context.Context, who *pb.Caller) (*pb.AttrReply, error) {
		return m.Master().Mkdir(ctx, &pb.MkdirRequest{Caller: who, Parent: 1, Name: []byte(name), Mode: 0o755})
	})
	return err
}

func TestMutationIsAppliedOnce(t *testing.T) {
	run(t, func(t *testing.T, cluster *memcluster.Cluster, m *session.Manager, _ *session.Session) {
		var replies atomic.Int32
		cluster.Hook(func(method string, _ any, after bool) error {
			if method == "Mkdir" && after && replies.Add(1) <= 2 {
				return proto.Unavailable
			}
			return nil
		})
		if err := mkdir(t.Context(), m, "d"); err != nil || cluster.Count("Mkdir") != 1 || replies.Load() != 3 {
			t.Errorf("applied %d times in %d attempts: %v", cluster.Count("Mkdir"), replies.Load(), err)
		}
	})
}

func TestMutationEndsWithItsClient(t *testing.T) {
	run(t, func(t *testing.T, cluster *memcluster.Cluster, m *session.Manager, _ *session.Session) {
		cluster.Hook(func(method string, _ any, _ bool) error {
			if method == "Mkdir" {
				return proto.Unavailable
			}
			return nil
		})
		began := time.Now()
		time.AfterFunc(time.Second, m.Goodbye)
		if err := mkdir(t.Context(), m, "d"); proto.KindOf(err) != proto.BadHandle || time.Since(began) > 5*time.Second {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}

func TestSuccessorOutwaitsAStranger(t *testing.T) {
	run(t, func(t *testing.T, cluster *memcluster.Cluster, first *session.Manager, s *session.Session) {
		first.Goodbye()
		leaves := time.Now().Add(5 * time.Second)
		stranger := grpc.WithChainStreamInterceptor(func(
			ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
		) (grpc.ClientStream, error) {
			if method == pb.Master_Session_FullMethodName && time.Now().Before(leaves) {
				return nil, proto.ToStatus(proto.WrongCluster)
			}
			return open(ctx, desc, conn, method, opts...)
		})
		next := session.New(sessiontest.Config(t, cluster.Conn(stranger)))
		if err := next.Replace(s.Welcome(), session.Pending{}, 0, 0); err != nil {
			t.Fatal(err)
		}
		next.Recovered(1)
		if sessiontest.Run(t, next, session.Handler{}); time.Now().Before(leaves) {
			t.Error("it has a session while the stranger is there")
		}
	})
}

func TestCallsWaitForTheRecovery(t *testing.T) {
	run(t, func(t *testing.T, cluster *memcluster.Cluster, m *session.Manager, first *session.Session) {
		cluster.Expire()
		plain, bound := make(chan error, 1), make(chan error, 1)
		go func() { plain <- mkdir(t.Context(), m, "plain") }()
		go func() { bound <- mkdir(first.Bind(t.Context()), m, "bound") }()
		if e := m.NextExpiry(t.Context()); e.Session != first.ID() || !first.Expired() {
			t.Fatalf("expiry of %v, want %v", e.Session, first.ID())
		}
		time.Sleep(time.Second)
		if len(plain) > 0 || m.Peek(false) != nil {
			t.Fatal("the next session is in use before the recovery has ended")
		}
		m.Recovered(1)
		if err := <-plain; err != nil {
			t.Error(err)
		}
		if err := <-bound; !errors.Is(err, session.ErrChanged) {
			t.Errorf("a mutation bound to the expired session: %v", err)
		}
	})
}

func TestOpenThatOverlapsAHelloIsSentAgain(t *testing.T) {
	run(t, func(t *testing.T, cluster *memcluster.Cluster, m *session.Manager, s *session.Session) {
		ticket := m.Ticket(t.Context())
		m.Resync()
		time.Sleep(time.Second)
		m.Opened(s, proto.RootInode, ticket)
		time.Sleep(time.Second)
		if n := cluster.Opens(proto.RootInode); n != 1 {
			t.Fatalf("the master counts %d opens", n)
		}
		m.Closed(proto.RootInode)
		if n, err := m.Release(t.Context(), nil); n != 1 || err != nil || cluster.Opens(proto.RootInode) != 0 || len(m.OpenCounts()) != 0 {
			t.Errorf("released %d: %v; left: %v", n, err, m.OpenCounts())
		}
	})
}

// slowHellos delays each Hello on its way to the master, and counts them.
type slowHellos struct {
	grpc.ClientStream
	delay time.Duration
	count *atomic.Int32
}

func (s slowHellos) SendMsg(message any) error {
	if r, ok := message.(*pb.SessionRequest); ok && r.GetHello() != nil {
		s.count.Add(1)
		time.Sleep(s.delay)
	}
	return s.ClientStream.SendMsg(message)
}

func runWithSlowHellos(t *testing.T, delay time.Duration, test func(*testing.T, *memcluster.Cluster, *session.Manager, *atomic.Int32)) {
	synctest.Test(t, func(t *testing.T) {
		cluster, hellos := memcluster.Start(t, memcluster.Options{Replicas: 1}), new(atomic.Int32)
		m := session.New(sessiontest.Config(t, cluster.Conn(grpc.WithChainStreamInterceptor(
			func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
				stream, err := open(ctx, desc, conn, method, opts...)
				return slowHellos{stream, delay, hellos}, err
			}))))
		sessiontest.Run(t, m, session.Handler{})
		test(t, cluster, m, hellos)
	})
}

func TestCallsThatOvertakeAHelloStayCounted(t *testing.T) {
	for _, delay := range []time.Duration{100 * time.Millisecond, 3 * time.Second} {
		runWithSlowHellos(t, delay, func(t *testing.T, cluster *memcluster.Cluster, m *session.Manager, _ *atomic.Int32) {
			duringHello := func(want int, call func() error) {
				m.Resync()
				synctest.Wait()
				err := call()
				if time.Sleep(3 * delay); err != nil || cluster.Opens(proto.RootInode) != want {
					t.Errorf("delay %v: the master counts %d opens, want %d (%v)", delay, cluster.Opens(proto.RootInode), want, err)
				}
			}
			duringHello(1, func() error {
				_, err := m.Open(t.Context(), fstypes.Cred{}, proto.RootInode, 0)
				return err
			})
			duringHello(0, func() error {
				m.Closed(proto.RootInode)
				_, err := m.Release(t.Context(), nil)
				return err
			})
		})
	}
}

func TestSteadyOpensCauseNoFurtherHellos(t *testing.T) {
	runWithSlowHellos(t, 100*time.Millisecond, func(t *testing.T, cluster *memcluster.Cluster, m *session.Manager, hellos *atomic.Int32) {
		m.Resync()
		for range 100 {
			time.Sleep(10 * time.Millisecond)
			if _, err := m.Open(t.Context(), fstypes.Cred{}, proto.RootInode, 0); err != nil {
				t.Fatal(err)
			}
		}
		if hellos.Load() != 2 || cluster.Opens(proto.RootInode) != 100 {
			t.Errorf("%d Hellos, and the master counts %d opens", hellos.Load(), cluster.Opens(proto.RootInode))
		}
	})
}

// stuckQueue never drains.
type stuckQueue struct{ session.Queue }

func (stuckQueue) Drain(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }

func TestBarrierPrecedesMutations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.Start(t, memcluster.Options{Replicas: 1})
		cfg := sessiontest.Config(t, cluster.Conn())
		cfg.Queue = stuckQueue{}
		m := session.New(cfg)
		sessiontest.Run(t, m, session.Handler{})
		if err := mkdir(t.Context(), m, "d"); proto.KindOf(err) != proto.Timeout || cluster.Count("Mkdir") != 0 {
			t.Errorf("sent %d times: %v", cluster.Count("Mkdir"), err)
		}
	})
}

// An open ends with its session, so the next session can repeat it, unless it truncates.
func TestUnansweredOpenIsRepeatedAfterAnExpiry(t *testing.T) {
	for flags, want := range map[uint32]proto.Kind{0: proto.OK, uint32(os.O_TRUNC): proto.SessionExpired} {
		run(t, func(t *testing.T, cluster *memcluster.Cluster, m *session.Manager, _ *session.Session) {
			var attempts atomic.Int32
			cluster.Hook(func(method string, _ any, after bool) error {
				if method == "Open" && !after && attempts.Add(1) == 1 {
					return proto.Unavailable
				}
				return nil
			})
			opened := make(chan error)
			go func() {
				_, err := m.Open(t.Context(), fstypes.Cred{}, proto.RootInode, flags)
				opened <- err
			}()
			synctest.Wait()
			cluster.Expire()
			m.NextExpiry(t.Context())
			m.Recovered(1)
			if err := <-opened; proto.KindOf(err) != want {
				t.Errorf("flags %#o: got %v, want %v", flags, err, want)
			}
		})
	}
}

func TestGoodbyeOutlastsAFailover(t *testing.T) {
	run(t, func(t *testing.T, cluster *memcluster.Cluster, m *session.Manager, _ *session.Session) {
		cluster.KillMaster()
		time.AfterFunc(500*time.Millisecond, cluster.RestartMaster)
		m.Goodbye()
		if n := cluster.Sessions(); n != 0 {
			t.Errorf("%d sessions are left", n)
		}
	})
}
