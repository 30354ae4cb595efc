package agent

import (
	"context"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// cuttableConn drops what is written to it once it is cut.
type cuttableConn struct {
	net.Conn
	cut atomic.Bool
}

func (c *cuttableConn) Write(p []byte) (int, error) {
	if c.cut.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

// runAgent connects s to a master in memory until the test ends, and returns its newest connection.
func runAgent(t *testing.T, s *store.Store, master pb.DataNodesServer) *atomic.Pointer[cuttableConn] {
	listener, server := bufconn.Listen(1<<16), grpc.NewServer()
	RegisterLeader(server, master)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	var newest atomic.Pointer[cuttableConn]
	go New(s, Options{Master: "master", Log: slog.New(slog.DiscardHandler), Dial: func(ctx context.Context, name string) (net.Conn, error) {
		if name != "master" {
			t.Errorf("dialed %q: the dialer must get the name, to resolve it again", name)
		}
		conn, err := listener.DialContext(ctx)
		newest.Store(&cuttableConn{Conn: conn})
		return newest.Load(), err
	}}).Run(t.Context())
	synctest.Wait()
	return &newest
}

func TestSilentConnectionToTheMasterIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewFakeMaster()
		runAgent(t, Reopen(t, disk.NewMem()), m).Load().cut.Store(true)
		time.Sleep(15 * time.Second)
		m.Update(func() {
			if len(m.Registered) != 2 {
				t.Errorf("%d registrations", len(m.Registered))
			}
		})
	})
}

func TestSnapshotOfARunningServerFallsBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, mem := NewFakeMaster(), disk.NewMem()
		s := Reopen(t, mem)
		runAgent(t, s, m)
		snapshot := mem.CrashClone(1)
		Must(t, Write(s, Chunk(1), 1, 0, []byte("x"), true))
		time.Sleep(2*advanceEvery + time.Second)
		var logged proto.Incarnation
		m.Update(func() { logged = proto.Incarnation(m.Beats[len(m.Beats)-1].SavedIncarnation) })
		if logged.Start() != 2 {
			t.Errorf("one write led to start %d", logged.Start())
		}
		if proto.Incarnation(Reopen(t, snapshot).Identity().Incarnation()).Continues(logged) {
			t.Error("the snapshot passes for current")
		}
		if !proto.Incarnation(Reopen(t, mem.CrashClone(1)).Identity().Incarnation()).Continues(logged) {
			t.Error("a power loss passes for a snapshot")
		}
	})
}

type refusesClones struct {
	pb.UnimplementedDataNodesServer
}

func (refusesClones) RegisterDataNode(context.Context, *pb.RegisterDataNodeRequest) (*pb.RegisterDataNodeReply, error) {
	return nil, proto.ToStatus(proto.InUse)
}

func TestRefusedCloneDoubtsItsReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		s := OpenJoined(t, DirOptions(mem, "/data"))
		Must(t, Write(s, Chunk(1), 1, 0, []byte("x"), true))
		Must(t, s.Replicas().SyncIdle(0, 1))
		runAgent(t, s, refusesClones{})
		if state := s.Replicas().State(1); !state.Unclean || state.Complete {
			t.Errorf("it would report %v", state)
		}
	})
}
