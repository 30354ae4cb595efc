package chunktest

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const Buckets = 16

// FakeMaster answers one chunkserver and records its messages.
type FakeMaster struct {
	pb.UnimplementedDataNodesServer
	cluster proto.ClusterID
	epoch   proto.Epoch
	Newest  uint64        // incarnation in its log
	Level   atomic.Uint32 // of the cluster
	Server  *grpc.Server

	mu         sync.Mutex // protects all below
	changed    sync.Cond  // broadcast whenever something below changed
	Registered []*pb.RegisterDataNodeRequest
	Beats      []*pb.HeartbeatRequest
	results    map[uint64]*pb.CommandResult
	Replicas   map[uint64]*pb.ReplicaState // from full reports and heartbeats
	Reports    int                         // whose digests agreed
	ids        uint64
	Stream     grpc.BidiStreamingServer[pb.HeartbeatRequest, pb.NodeCommand]
	sendMu     sync.Mutex // one Send at a time
}

func NewFakeMaster() *FakeMaster {
	m := &FakeMaster{cluster: Cluster, epoch: 1, Replicas: map[uint64]*pb.ReplicaState{}}
	m.changed.L = &m.mu
	m.Level.Store(uint32(proto.OldestLevel))
	return m
}

func StartMaster(t *testing.T, address string, cluster proto.ClusterID, epoch proto.Epoch) (*FakeMaster, string) {
	t.Helper()
	m := NewFakeMaster()
	m.cluster, m.epoch, m.Server, m.results = cluster, epoch, grpc.NewServer(), map[uint64]*pb.CommandResult{}
	listener, err := net.Listen("tcp", address)
	Must(t, err)
	RegisterLeader(m.Server, m)
	go m.Server.Serve(listener)
	t.Cleanup(m.Server.Stop)
	return m, listener.Addr().String()
}

// Hold locks the master's records until release is called.
func (m *FakeMaster) Hold() (release func()) {
	m.mu.Lock()
	return m.mu.Unlock
}

func (m *FakeMaster) Update(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
	m.changed.Broadcast()
}

// Wait returns when done is true. The test's timeout bounds it.
func (m *FakeMaster) Wait(done func() bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for !done() {
		m.changed.Wait()
	}
}

func (m *FakeMaster) RegisterDataNode(_ context.Context, r *pb.RegisterDataNodeRequest) (*pb.RegisterDataNodeReply, error) {
	m.Update(func() { m.Registered = append(m.Registered, r) })
	if !proto.Incarnation(r.Incarnation).Continues(proto.Incarnation(m.Newest)) {
		return &pb.RegisterDataNodeReply{Newest: m.Newest, FeatureLevel: m.Level.Load()}, nil
	}
	return &pb.RegisterDataNodeReply{Cluster: m.cluster.String(), Node: 7, Epoch: uint64(m.epoch), HeartbeatMs: 10, DeadAfterMs: 5000, ReportMs: 30, ChunkSize: Capacity, Buckets: Buckets, FeatureLevel: m.Level.Load()}, nil
}

func (m *FakeMaster) Heartbeat(stream grpc.BidiStreamingServer[pb.HeartbeatRequest, pb.NodeCommand]) error {
	m.Update(func() { m.Stream = stream })
	for {
		beat, err := stream.Recv()
		if err != nil {
			return err
		}
		m.Update(func() {
			m.Beats = append(m.Beats, beat)
			for _, r := range beat.Results {
				m.results[r.Id] = r
			}
			for _, r := range beat.Changed {
				m.Replicas[r.Chunk] = r
			}
			for _, id := range beat.Removed {
				delete(m.Replicas, id)
			}
		})
		m.Send(&pb.NodeCommand{Epoch: uint64(m.epoch), Command: &pb.NodeCommand_Acknowledge{Acknowledge: &pb.Acknowledge{}}})
	}
}

func (m *FakeMaster) BlockReport(_ context.Context, r *pb.BlockReportRequest) (*pb.BlockReportReply, error) {
	reply := &pb.BlockReportReply{}
	m.Update(func() {
		for _, b := range r.Buckets {
			for id := range m.Replicas {
				if proto.BucketOf(proto.ChunkID(id), Buckets) == b.Bucket {
					delete(m.Replicas, id)
				}
			}
			for _, s := range b.Replicas {
				m.Replicas[s.Chunk] = s
			}
		}
		digests := make([]uint64, Buckets)
		for _, s := range m.Replicas {
			id := proto.ChunkID(s.Chunk)
			digests[proto.BucketOf(id, Buckets)] += proto.ReplicaDigest(id, proto.Version(s.Version), proto.FlagsOf(s.Unclean, s.Corrupt, s.Complete, s.Broken).OnDisk(s.Slow, s.Failing).InDoubt(s.Torn, s.Copied, s.Outdated))
		}
		for b, digest := range r.Digests {
			if digest != digests[b] {
				reply.Wanted = append(reply.Wanted, uint32(b))
			}
		}
		if len(r.Digests) == Buckets && len(reply.Wanted) == 0 {
			m.Reports++
		}
	})
	return reply, nil
}

func (m *FakeMaster) Send(c *pb.NodeCommand) {
	m.sendMu.Lock()
	defer m.sendMu.Unlock()
	_ = m.Stream.Send(c) // only the test breaks the stream
}

// Command sends a command and waits for its result.
func (m *FakeMaster) Command(c *pb.NodeCommand) *pb.CommandResult {
	m.Update(func() { m.ids++; c.Id = m.ids })
	m.Send(c)
	m.Wait(func() bool { return m.results[c.Id] != nil })
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.results[c.Id]
}

func (m *FakeMaster) AwaitReport() { m.Wait(func() bool { return m.Reports > 0 && len(m.Beats) > 0 }) }

// RegisterLeader makes a server the leading master for chunkservers.
func RegisterLeader(server *grpc.Server, nodes pb.DataNodesServer) {
	pb.RegisterDataNodesServer(server, nodes)
	pb.RegisterMastersServer(server, leading{})
}

type leading struct{ pb.UnimplementedMastersServer }

func (leading) Watch(_ *pb.WatchMastersRequest, stream grpc.ServerStreamingServer[pb.MasterView]) error {
	err := stream.Send(&pb.MasterView{Serving: true})
	<-stream.Context().Done()
	return err
}
