package leader

import (
	"context"
	"errors"
	"net"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/proto/pb"
)

// dialGently connects with Backoff, and counts the dials of the masters that do not run.
func (n *network) dialGently(addresses string) (*Conn, *atomic.Int32) {
	refused := new(atomic.Int32)
	c, err := Dial(addresses, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: Backoff, MinConnectTimeout: time.Second}),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			if f, ok := n.masters.Load(address); ok {
				return f.(*fakeMaster).listener.DialContext(ctx)
			}
			refused.Add(1)
			return nil, errors.New("connection refused")
		}))
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { c.Close() })
	synctest.Wait()
	return c, refused
}

func TestAMasterThatIsDownIsSeldomDialedWhileAnotherLeads(t *testing.T) {
	simulate(t, func(t *testing.T, n *network) {
		n.start("a").leads(1, abc...)
		b := n.start("b").follows("a leads", abc...)
		c, refused := n.dialGently("a,b,c")
		if time.Sleep(time.Minute); refused.Load() > 50 {
			t.Errorf("%d dials in a minute", refused.Load())
		}
		n.start("c").leads(2, abc...) // while a is silent, and still seems to lead
		b.show(&pb.MasterView{Cluster: "ours", Address: "b", Addresses: abc, Leader: "c"})
		expectRoute(t, c, "c")
	})
}

func TestMastersAreDialedOftenWhileNoneLeads(t *testing.T) {
	for _, c := range []struct {
		follower bool
		within   time.Duration
	}{{false, 2 * backoff.Reconnect.Max}, {true, Backoff.BaseDelay}} {
		for step := range time.Duration(10) {
			simulate(t, func(t *testing.T, n *network) {
				if c.follower {
					n.start("b").follows("a leads", abc...)
				}
				conn, _ := n.dialGently("a,b,c")
				time.Sleep(time.Minute + step*time.Second/7)
				n.start("a").leads(1, abc...)
				time.Sleep(c.within)
				synctest.Wait()
				expectRoute(t, conn, "a")
			})
		}
	}
}

// The race detector finds a reset of the backoff beside the start of a gRPC channel.
func TestRedialWhileAChannelStarts(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	for range 20 {
		var dialed atomic.Bool
		c, err := Dial("a", grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
				dialed.Store(true)
				return nil, errors.New("connection refused")
			}))
		if err != nil {
			t.Fatal(err)
		}
		for !dialed.Load() {
			c.update(c.redial)
			runtime.Gosched()
		}
		c.Close()
	}
}
