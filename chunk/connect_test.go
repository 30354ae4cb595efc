package chunk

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
func runAgent(t *testing.T, s *Store, master pb.DataNodesServer) *atomic.Pointer[cuttableConn] {
	listener, server := bufconn.Listen(1<<16), grpc.NewServer()
	pb.RegisterDataNodesServer(server, master)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	var newest atomic.Pointer[cuttableConn]
	go newAgent(s, agentOptions{master: "master", log: slog.New(slog.DiscardHandler), dial: func(ctx context.Context, name string) (net.Conn, error) {
		if name != "master" {
			t.Errorf("dialed %q: the dialer must get the name, to resolve it again", name)
		}
		conn, err := listener.DialContext(ctx)
		newest.Store(&cuttableConn{Conn: conn})
		return newest.Load(), err
	}}).run(t.Context())
	synctest.Wait()
	return &newest
}

func newFakeMaster() *fakeMaster {
	m := &fakeMaster{cluster: testCluster, epoch: 1, replicas: map[uint64]*pb.ReplicaState{}}
	m.changed.L = &m.mu
	return m
}

func TestSilentConnectionToTheMasterIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newFakeMaster()
		runAgent(t, openStoreAt(t, disk.NewMem()), m).Load().cut.Store(true)
		time.Sleep(15 * time.Second)
		m.update(func() {
			if len(m.registered) != 2 {
				t.Errorf("%d registrations", len(m.registered))
			}
		})
	})
}

func TestSnapshotOfARunningServerFallsBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, mem := newFakeMaster(), disk.NewMem()
		s := openStoreAt(t, mem)
		runAgent(t, s, m)
		snapshot := mem.CrashClone(1)
		must(t, write(s, testChunk(1), 1, 0, []byte("x"), true))
		time.Sleep(2*advanceEvery + time.Second)
		var logged proto.Incarnation
		m.update(func() { logged = proto.Incarnation(m.beats[len(m.beats)-1].SavedIncarnation) })
		if logged.Start() != 2 {
			t.Errorf("one write led to start %d", logged.Start())
		}
		if proto.Incarnation(openStoreAt(t, snapshot).incarnation).Continues(logged) {
			t.Error("the snapshot passes for current")
		}
		if !proto.Incarnation(openStoreAt(t, mem.CrashClone(1)).incarnation).Continues(logged) {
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
		s := openStore(t, testOptions(mem, "/data"))
		must(t, write(s, testChunk(1), 1, 0, []byte("x"), true))
		must(t, s.settle(0, 1))
		runAgent(t, s, refusesClones{})
		if state := s.replicaState(1); !state.Unclean || state.Complete {
			t.Errorf("it would report %v", state)
		}
	})
}
