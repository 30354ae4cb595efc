package datanode

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Freshness compares the history that chunkservers know with this master's log.
type Freshness interface {
	// CheckChunkserver waits until the master may serve, and refuses a diverging history.
	CheckChunkserver(context.Context, *pb.RegisterDataNodeRequest) error
	EpochToStore(*pb.RegisterDataNodeRequest) uint64
	// Subscribe signals when Position is to be sent. Session 0 stands for all changes.
	Subscribe(proto.SessionID) (due <-chan struct{}, cancel func())
	Position() *pb.LogPosition
	IsConfirmed() bool
	// UnmountedReason is empty unless the master seems to run on a bare mount point.
	UnmountedReason() string
}

// Reconciler prepares chunkservers for a master that was restored from a backup.
type Reconciler interface {
	// Reconcile returns nil if the chunkserver may register. current is false if its directories
	// are older than the log says.
	Reconcile(req *pb.RegisterDataNodeRequest, current bool) (*pb.Reconciliation, error)
	Mark() *pb.RestoreMark
}

// Levels records the feature levels that chunkservers support.
type Levels interface {
	Check(role string, stated *pb.LevelRange) error
	SetNode(proto.NodeID, *pb.LevelRange)
}

// Config holds the dependencies and settings of a Service. All fields are required.
type Config struct {
	Store      *store.Store
	Tasks      *syncx.Group
	Nodes      *registry.Registry
	Commands   *command.Sender
	Capacity   *Capacity
	Freshness  Freshness
	Reconciler Reconciler
	Levels     Levels
	Fence      func() *pb.WriteFence // the limits of the write fence; nil while it is 0
	Writable   func() footprint.Set  // the files that may have uncommitted writes
	Log        *slog.Logger
	Now        func() time.Time
	Dial       func(ctx context.Context, address string) (net.Conn, error)
	Orphaned   func([]registry.Stray) // receives reported replicas whose chunks are not live
	RepairWake chan<- struct{}        // requests a repair scan

	Heartbeat, Report time.Duration // the intervals that chunkservers are given
	DeadAfter         time.Duration // silence after which one is dead
	DrainRate         uint64        // bytes a second between the disks of one; 0: no limit
}

// Service handles the calls of chunkservers.
type Service struct {
	cfg         Config
	cluster     state.Config
	registering instanceLocks
	rollbacks   sync.Map // of rollback, by proto.NodeID
	clones      *lru.Cache[process, struct{}]
	rejections  rejections
	disks       diskWatch
	// reporting admits one piece of a block report at a time. Otherwise every chunkserver would
	// queue for the registry inside Store.Read, ahead of all requests and of the next Apply.
	reporting chan struct{}
	inferrer  inferrer
	pageSize  int // of the chunks to hold back
}

// New returns a Service. Run must be started for silent chunkservers to be declared dead.
func New(cfg Config) *Service {
	clones, _ := lru.New[process, struct{}](maxClones) // fails only for a size below 1
	return &Service{cfg: cfg, cluster: cfg.Store.Config(), clones: clones, reporting: make(chan struct{}, 1), pageSize: maxHeldBack}
}

// Run declares silent chunkservers dead and refreshes the capacity until ctx ends.
func (s *Service) Run(ctx context.Context) {
	syncx.Every(ctx, min(time.Second, s.cfg.DeadAfter/4), nil, func() {
		s.cfg.Capacity.Update()
		for _, id := range s.cfg.Nodes.Tick() {
			event.ChunkserverSilent(s.cfg.Log, id, s.cfg.DeadAfter)
			syncx.Notify(s.cfg.RepairWake)
		}
	})
}

// HeartbeatStream carries heartbeats to the master and commands to the chunkserver.
type HeartbeatStream = grpc.BidiStreamingServer[pb.HeartbeatRequest, pb.NodeCommand]

// Heartbeat serves the stream of a chunkserver.
func (s *Service) Heartbeat(stream HeartbeatStream) error {
	beats, ended := wire.Receive(stream)
	var first *pb.HeartbeatRequest
	select {
	case first = <-beats:
	case err := <-ended:
		return wire.EndOfStream(err)
	case <-s.cfg.Tasks.Done():
		return wire.Stopping("heartbeat")
	}
	node := proto.NodeID(first.Node)
	conn, err := s.cfg.Nodes.Connect(node, first.Incarnation)
	if err != nil {
		return stream.Send(&pb.NodeCommand{Epoch: uint64(s.cluster.Epoch), Command: &pb.NodeCommand_Register{Register: &pb.RegisterAgain{}}})
	}
	err = s.serve(stream, conn, first, beats, ended)
	if s.cfg.Nodes.Disconnect(node, conn) && s.cfg.Tasks.Context().Err() == nil {
		s.cfg.Tasks.Go(func(ctx context.Context) { s.probe(ctx, node, first.Incarnation) })
	}
	return err
}

func (s *Service) serve(stream HeartbeatStream, conn *registry.Stream, first *pb.HeartbeatRequest, beats <-chan *pb.HeartbeatRequest, ended <-chan error) error {
	var logged atomic.Uint64
	announce, unsubscribe := s.cfg.Freshness.Subscribe(0)
	defer unsubscribe()
	send := func(command *pb.NodeCommand) error { return stream.Send(withWaiting(command, conn.Commands())) }
	err := stream.Send(s.acknowledge(conn, first, &logged))
	for err == nil {
		select {
		case beat := <-beats:
			err = send(s.acknowledge(conn, beat, &logged))
		case <-announce:
			err = s.announce(stream)
		case command := <-conn.Commands():
			err = send(command)
		case err := <-ended:
			return wire.EndOfStream(err)
		case <-conn.Done():
			return proto.E(proto.Unavailable, "heartbeat", "", "the stream was replaced or timed out; register again")
		case <-s.cfg.Tasks.Done():
			if announce != nil {
				_ = s.announce(stream) // the stream ends either way
			}
			return wire.Stopping("heartbeat")
		}
	}
	return err
}

// maxBatch bounds the commands that follow another in its message.
const maxBatch = 256

// withWaiting adds commands that are waiting already. A message costs more than the copy of a small
// chunk. Other kinds of commands may be large, so each ends the batch.
func withWaiting(first *pb.NodeCommand, waiting <-chan *pb.NodeCommand) *pb.NodeCommand {
	small := func(c *pb.NodeCommand) bool {
		return c.GetAcknowledge() != nil || c.GetSetVersion() != nil || c.GetDelete() != nil || c.GetCopy() != nil && len(c.GetCopy().Reserved) == 0
	}
	for last := first; small(last) && len(first.More) < maxBatch && len(waiting) > 0; {
		last = <-waiting
		first.More = append(first.More, last)
	}
	return first
}

// announce sends the log position, but not before the directory is confirmed: a chunkserver that
// has stored it is refused by every other copy of the directory.
func (s *Service) announce(stream HeartbeatStream) error {
	if !s.cfg.Freshness.IsConfirmed() {
		return nil
	}
	return stream.Send(&pb.NodeCommand{Stamp: uint64(s.cfg.Store.Stamp()), Command: &pb.NodeCommand_Position{Position: s.cfg.Freshness.Position()}})
}

// acknowledge processes a heartbeat and returns the reply.
func (s *Service) acknowledge(conn *registry.Stream, beat *pb.HeartbeatRequest, logged *atomic.Uint64) *pb.NodeCommand {
	s.logIncarnation(beat, logged)
	var orphaned []registry.Stray
	var current bool
	s.cfg.Store.Read(func(st *state.State) { orphaned, current = s.cfg.Nodes.Heartbeat(conn, beat, st) })
	s.cfg.Orphaned(orphaned)
	if slices.ContainsFunc(beat.Changed, (*pb.ReplicaState).GetCorrupt) {
		syncx.Notify(s.cfg.RepairWake)
	}
	if !current {
		s.cfg.Log.Debug("ignoring an outdated heartbeat", "node", beat.Node, "sequence", beat.Sequence)
	} else {
		s.disks.observe(s.cfg.Log, proto.NodeID(beat.Node), beat.Disks)
	}
	ack := &pb.Acknowledge{FeatureLevel: uint32(s.cfg.Store.FeatureLevel()), Fence: s.cfg.Fence()}
	ack.TypicalLatencyUs, ack.TypicalReadLatencyUs = s.cfg.Nodes.TypicalLatencies(proto.NodeID(beat.Node))
	return &pb.NodeCommand{Epoch: uint64(s.cluster.Epoch), Stamp: uint64(s.cfg.Store.Stamp()), Command: &pb.NodeCommand_Acknowledge{Acknowledge: ack}}
}

// A block report is processed in pieces, so that writers get their turn. Buckets are limited too,
// because one that lacks replicas is compared with all chunks that belong in it.
const (
	pieceReplicas = 1 << 10
	pieceBuckets  = 4
)

// BlockReport compares what a chunkserver holds with what the registry knows.
func (s *Service) BlockReport(req *pb.BlockReportRequest) (*pb.BlockReportReply, error) {
	if s.cfg.Nodes.IsFirst(req) {
		if err := s.infer(req); err != nil {
			return nil, err
		}
	}
	reply := &pb.BlockReportReply{}
	piece := &pb.BlockReportRequest{Node: req.Node, Incarnation: req.Incarnation, Sequence: req.Sequence, Digests: req.Digests}
	for rest := req.Buckets; ; {
		replicas := 0
		for len(rest) > 0 && replicas < pieceReplicas && len(piece.Buckets) < pieceBuckets {
			replicas += len(rest[0].Replicas)
			piece.Buckets, rest = append(piece.Buckets, rest[0]), rest[1:]
		}
		var wanted []uint32
		var orphaned []registry.Stray
		var err error
		stopped := s.inTurn(func(st *state.State) { wanted, orphaned, err = s.cfg.Nodes.Report(piece, st) })
		if err = cmp.Or(stopped, err); err != nil {
			return nil, err
		}
		s.cfg.Orphaned(orphaned)
		reply.Wanted = append(reply.Wanted, wanted...)
		if len(rest) == 0 {
			return reply, nil
		}
		piece.Digests, piece.Buckets = nil, nil
	}
}

const (
	probeEvery    = 50 * time.Millisecond
	probeFor      = time.Second
	probeTimeout  = 500 * time.Millisecond
	probeRefusals = 4 // in a row, so that a quick restart triggers no repair
)

// probe declares a disconnected chunkserver dead at once if its port refuses connections. A host
// that does not answer may merely be partitioned, so it is left to the heartbeat timeout.
func (s *Service) probe(ctx context.Context, node proto.NodeID, incarnation uint64) {
	address := s.cfg.Nodes.Address(node)
	refusals := 0
	for end := s.cfg.Now().Add(probeFor); refusals < probeRefusals; {
		if address == "" || !s.cfg.Now().Before(end) {
			return
		}
		if syncx.Sleep(ctx, probeEvery) != nil {
			return
		}
		if s.cfg.Nodes.Connected(node) {
			return
		}
		if refusals++; !s.refuses(ctx, address) {
			refusals = 0
		}
	}
	if s.cfg.Nodes.Bury(node, incarnation) {
		s.cfg.Log.WarnContext(event.Says("{node} has stopped"),
			"chunkserver is dead", "node", node, "address", address, "why", "its stream broke and its port refuses connections")
		syncx.Notify(s.cfg.RepairWake)
	}
}

// refuses reports whether the host says that nothing listens at the address.
func (s *Service) refuses(ctx context.Context, address string) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conn, err := s.cfg.Dial(ctx, address)
	if err == nil {
		_ = conn.Close() // nothing was sent
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}
