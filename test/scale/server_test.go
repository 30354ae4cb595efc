package scale

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	incarnation = 1 << 20 // the first start
	diskBytes   = 16 << 40
)

// reconnect is the policy of a real chunkserver.
var reconnect = backoff.Policy{Min: 50 * time.Millisecond, Max: 150 * time.Millisecond, Jitter: 0.5}

func nodeOf(server int) proto.NodeID { return proto.NodeID(server + 1) }

// server is a simulated chunkserver. It follows chunk/internal/agent, but its commands take no time.
type server struct {
	holdings
	farm              *farm
	address, instance string
	stop              func() // returns when its port is closed and its goroutines have ended

	cluster    string // these two belong to run
	epoch      uint64
	registered atomic.Bool
	sequence   atomic.Uint64
}

// run keeps a session with the leader until ctx ends.
func (s *server) run(ctx context.Context, conn *leader.Conn) {
	for retry := reconnect.Start(); ctx.Err() == nil; {
		rerouted := conn.Changed()
		terms, err := s.register(ctx, conn)
		if err == nil {
			err, retry = s.serve(ctx, pb.NewDataNodesClient(conn), terms), reconnect.Start()
		}
		switch err = proto.FromStatus(err); proto.KindOf(err) {
		case proto.WrongCluster, proto.Malformed, proto.Invalid, proto.NotSupported:
			s.farm.t.Errorf("chunkserver %s: %v", s.address, err)
			return
		}
		_ = retry.WaitUnless(ctx, rerouted) // the loop checks ctx
	}
}

func (s *server) disks() []*pb.DiskStatus {
	held := uint64(s.len())
	return []*pb.DiskStatus{{Path: "/data", TotalBytes: diskBytes, FreeBytes: diskBytes - held*fileSize, Replicas: held, Reflinks: pb.DiskStatus_REFLINKS_YES}}
}

func (s *server) register(ctx context.Context, conn *leader.Conn) (*pb.RegisterDataNodeReply, error) {
	request := &pb.RegisterDataNodeRequest{
		Cluster: s.cluster, Epoch: s.epoch, Incarnation: incarnation, Address: s.address, Instance: s.instance,
		Host: fmt.Sprint("host-", s.index), Chunks: uint64(s.len()), Disks: s.disks(), Levels: proto.SupportedLevels().Wire(),
	}
	if s.cluster != "" {
		request.Node = uint32(nodeOf(s.index))
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	reply, err := pb.NewDataNodesClient(conn).RegisterDataNode(ctx, request)
	if err != nil {
		return nil, err
	}
	if proto.NodeID(reply.Node) != nodeOf(s.index) {
		return nil, proto.E(proto.Invalid, "register", s.address, fmt.Sprint("unexpected reply: ", reply))
	}
	s.cluster, s.epoch = reply.Cluster, reply.Epoch
	conn.Describe(&pb.WatchMastersRequest{Chunkserver: true, Cluster: reply.Cluster, Node: reply.Node})
	s.registered.Store(true)
	return reply, nil
}

func milliseconds(ms uint32) time.Duration { return time.Duration(ms) * time.Millisecond }

// link is one heartbeat stream.
type link struct {
	*server
	nodes  pb.DataNodesClient
	terms  *pb.RegisterDataNodeReply
	stream grpc.BidiStreamingClient[pb.HeartbeatRequest, pb.NodeCommand]
	urgent chan struct{}

	outbox  sync.Mutex // protects the fields below
	results []*pb.CommandResult
	touched []proto.ChunkID // their replicas have changed
}

func (s *server) serve(ctx context.Context, nodes pb.DataNodesClient, terms *pb.RegisterDataNodeReply) error {
	group, ctx := errgroup.WithContext(ctx)
	stream, err := nodes.Heartbeat(ctx)
	if err != nil {
		return err
	}
	l := &link{server: s, nodes: nodes, terms: terms, stream: stream, urgent: make(chan struct{}, 1)}
	group.Go(func() error { return l.beat(ctx) })
	group.Go(func() error { return l.report(ctx) })
	group.Go(l.receive)
	return group.Wait()
}

func (l *link) beat(ctx context.Context) error {
	ticker := time.NewTicker(milliseconds(l.terms.HeartbeatMs))
	defer ticker.Stop()
	for {
		request := &pb.HeartbeatRequest{
			Node: l.terms.Node, Incarnation: incarnation, Sequence: l.sequence.Add(1), UnixMs: time.Now().UnixMilli(),
			Chunks: uint64(l.len()), Disks: l.disks(), Probes: true, Compares: true, Trims: true, Batches: true,
		}
		l.outbox.Lock()
		touched := l.touched
		request.Results, l.results, l.touched = l.results, nil, nil
		l.outbox.Unlock()
		for _, id := range touched {
			if state := replicaState(id, l.version(id)); state != nil {
				request.Changed = append(request.Changed, state)
			} else {
				request.Removed = append(request.Removed, uint64(id))
			}
		}
		if err := l.stream.Send(request); err != nil {
			return proto.E(proto.Unavailable, "heartbeat", l.address, "the stream was closed")
		}
		select {
		case <-ticker.C:
		case <-l.urgent:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// report sends the digests at once and at every interval, and then the buckets that the master wants.
func (l *link) report(ctx context.Context) error {
	send := func(fill func(*pb.BlockReportRequest)) ([]uint32, error) {
		request := &pb.BlockReportRequest{Node: l.terms.Node, Incarnation: incarnation, Sequence: l.sequence.Add(1)}
		fill(request) // after the sequence is drawn (L5)
		reply, err := l.nodes.BlockReport(ctx, request)
		return reply.GetWanted(), err
	}
	for {
		wanted, err := send(func(r *pb.BlockReportRequest) { r.Digests = l.digestsOf(l.terms.Buckets) })
		for again := []uint32(nil); err == nil && len(wanted) > 0; {
			var more []uint32
			more, err = send(func(r *pb.BlockReportRequest) {
				r.Buckets = l.list(wanted, l.terms.Buckets)
				wanted = wanted[len(r.Buckets):]
			})
			if again = append(again, more...); err == nil && len(wanted) == 0 && len(again) > 0 {
				wanted, again, err = again, nil, syncx.Sleep(ctx, milliseconds(l.terms.HeartbeatMs))
			}
		}
		if err == nil {
			err = syncx.Sleep(ctx, milliseconds(l.terms.ReportMs))
		}
		if err != nil {
			return err
		}
	}
}

func (l *link) receive() error {
	for {
		command, err := l.stream.Recv()
		switch {
		case err != nil:
			return err
		case command.GetRegister() != nil:
			return proto.E(proto.Unavailable, "heartbeat", l.address, "the master requested a new registration")
		}
		var results []*pb.CommandResult
		for _, one := range append([]*pb.NodeCommand{command}, command.More...) {
			if one.Id != 0 { // the others need no answer
				result := &pb.CommandResult{Id: one.Id}
				id, err := l.execute(one, result)
				result.Failure, result.State = proto.ToFailure(err), replicaState(id, l.version(id))
				results = append(results, result)
			}
		}
		if len(results) > 0 {
			l.outbox.Lock()
			l.results = append(l.results, results...)
			l.outbox.Unlock()
			syncx.Notify(l.urgent)
		}
	}
}

// execute returns the chunk that a command concerns, or 0.
func (l *link) execute(command *pb.NodeCommand, result *pb.CommandResult) (proto.ChunkID, error) {
	switch c := command.Command.(type) {
	case *pb.NodeCommand_SetVersion:
		id := proto.ChunkID(c.SetVersion.Chunk)
		return id, l.raise(id, proto.Version(c.SetVersion.Version), c.SetVersion.Create)
	case *pb.NodeCommand_Copy:
		return proto.ChunkID(c.Copy.Chunk), l.copy(c.Copy)
	case *pb.NodeCommand_Delete:
		return proto.ChunkID(c.Delete.Chunk), l.remove(c.Delete.Chunk, c.Delete.Version)
	case *pb.NodeCommand_DeleteFreed:
		for i, id := range c.DeleteFreed.Chunks {
			if err := l.remove(id, c.DeleteFreed.Versions[i]); err != nil {
				return 0, err
			}
		}
	case *pb.NodeCommand_Query:
		return proto.ChunkID(c.Query.Chunk), nil
	case *pb.NodeCommand_Measure:
		held := uint64(l.len())
		result.Space = &pb.ReplicaSpace{Buckets: c.Measure.Buckets, Replicas: held, Bytes: held * fileSize}
	case *pb.NodeCommand_Compare:
		result.Difference = &pb.ReplicaDifference{}
	case *pb.NodeCommand_ConfirmFence, *pb.NodeCommand_FindTails, *pb.NodeCommand_Probe: // there is no data plane
	default:
		l.farm.t.Errorf("chunkserver %s does not simulate %v", l.address, command)
		return 0, proto.NotSupported
	}
	return 0, nil
}

// change is update that also tells the next heartbeat.
func (l *link) change(id proto.ChunkID, decide func(proto.Version) (proto.Version, error)) error {
	err := l.update(id, decide)
	if err == nil {
		l.outbox.Lock()
		defer l.outbox.Unlock()
		l.touched = append(l.touched, id)
	}
	return err
}

func (l *link) raise(id proto.ChunkID, to proto.Version, create bool) error {
	return l.change(id, func(held proto.Version) (proto.Version, error) {
		switch {
		case held == 0 && !create:
			return 0, proto.NoReplica
		case held > to:
			return 0, proto.WrongVersion
		}
		return to, nil
	})
}

// copy succeeds only if a source that runs has the version.
func (l *link) copy(c *pb.CopyChunk) error {
	id, v := proto.ChunkID(c.Chunk), proto.Version(c.Version)
	from, fromVersion := id, v
	if c.OfChunk != 0 {
		from, fromVersion = proto.ChunkID(c.OfChunk), proto.Version(c.OfVersion)
	}
	for _, source := range c.Sources {
		if l.farm.servers[source.Node-1].version(from) == fromVersion {
			isNew := l.version(id) == 0 // a resync is a copy too
			err := l.raise(id, v, true)
			if err == nil && isNew {
				l.farm.copies.Add(1)
			}
			return err
		}
	}
	return proto.NoReplica
}

func (l *link) remove(id, upTo uint64) error {
	return l.change(proto.ChunkID(id), func(held proto.Version) (proto.Version, error) {
		if held > proto.Version(upTo) {
			return 0, proto.WrongVersion
		}
		return 0, nil
	})
}
