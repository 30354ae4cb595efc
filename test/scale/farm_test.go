package scale

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"
	"google.golang.org/grpc"
	grpcbackoff "google.golang.org/grpc/backoff"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// farm is the simulated chunkservers of a cluster. Each has its own identity, address and connections.
type farm struct {
	t       testing.TB
	servers []*server
	copies  atomic.Int64 // that have made a new replica
}

// startFarm registers empty chunkservers one by one, so that their ids are those of nodeOf.
func startFarm(t testing.TB, c *cluster.Cluster, servers int) *farm {
	f, port := &farm{t: t}, cluster.FreePort(t)
	for i := range servers {
		address := fmt.Sprintf("127.1.%d.%d:%d", i/250, i%250+1, port)
		f.servers = append(f.servers, &server{holdings: holdings{index: i}, farm: f, address: address, instance: uuid.NewString()})
	}
	f.reset(layout{servers: servers})
	for i, s := range f.servers {
		s.start(t, c.MasterList(), c.Join(fmt.Sprint("chunkserver-", i), auth.RoleChunkserver, nil))
		cluster.Until(t, cluster.StartLimit, s.address+" has registered", func() error {
			return unless(s.registered.Load(), "it has not")
		})
	}
	return f
}

func (f *farm) reset(l layout) {
	for _, s := range f.servers {
		s.reset(l)
	}
}

// start also opens the server's port, by which the master tells whether its process is gone.
func (s *server) start(t testing.TB, masters, credentials string) {
	source, err := auth.Open(auth.Options{Dir: credentials, Roles: auth.Roles})
	expect.NoError(t, err)
	port, err := net.Listen("tcp", s.address)
	expect.NoError(t, err)
	redial := grpcbackoff.Config{BaseDelay: reconnect.Min, MaxDelay: reconnect.Max, Multiplier: 1.6, Jitter: 0.2}
	conn, err := leader.DialAs(&pb.WatchMastersRequest{Chunkserver: true}, masters, source.DialOption(),
		grpc.WithStaticStreamWindowSize(proto.StreamWindow), grpc.WithStaticConnWindowSize(proto.ConnectionWindow),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: redial, MinConnectTimeout: cluster.StopLimit}))
	expect.NoError(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { s.run(ctx, conn) })
	running.Go(func() {
		for peer, err := port.Accept(); err == nil; peer, err = port.Accept() {
			peer.Close()
		}
	})
	s.stop = sync.OnceFunc(func() {
		cancel()
		if err := errors.Join(port.Close(), conn.Close()); err != nil {
			t.Error(err)
		}
		running.Wait()
	})
	t.Cleanup(s.stop)
}

// lose ends a server with its disk, and returns how many replicas it had.
func (f *farm) lose(server int) (lost int) {
	s := f.servers[server]
	s.stop()
	lost = s.len()
	s.reset(layout{servers: len(f.servers)})
	return lost
}

// holders counts the replicas of a chunk.
func (f *farm) holders(id proto.ChunkID) (count int) {
	for _, s := range f.servers {
		if s.version(id) != 0 {
			count++
		}
	}
	return count
}

// verify checks that each chunk up to an id has exactly its number of replicas, all of one version.
func (f *farm) verify(last proto.ChunkID) error {
	counts, versions := make([]uint8, last+1), make([]uint32, last+1)
	for _, s := range f.servers {
		for id, v := range s.all() {
			if id > last {
				continue
			}
			if counts[id] > 0 && versions[id] != uint32(v) {
				return fmt.Errorf("chunk %v has replicas of the versions %d and %d", id, versions[id], v)
			}
			counts[id], versions[id] = counts[id]+1, uint32(v)
		}
	}
	for id := proto.ChunkID(1); id <= last; id++ {
		if counts[id] != replicas {
			return fmt.Errorf("chunk %v has %d replicas", id, counts[id])
		}
	}
	return nil
}

// unless returns an error unless a condition holds.
func unless(ok bool, format string, args ...any) error {
	if ok {
		return nil
	}
	return fmt.Errorf(format, args...)
}
