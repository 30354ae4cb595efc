package nodetest

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/chunklock"
	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The timing of the registry.
const (
	DeadAfter = 10 * time.Second
	Quiet     = 5 * time.Second
)

// Cluster has 3 replicas and a minimum of 2. Its chunkservers are numbered from 1, each on its own
// host. A replica's length stands for its contents.
type Cluster struct {
	Store    *store.Store
	Tasks    *syncx.Group
	Nodes    *registry.Registry
	Commands *command.Sender
	Locks    *chunklock.Table
	Log      *slog.Logger

	t     *testing.T
	files int

	mu        sync.Mutex // before the store's lock
	servers   map[proto.NodeID]*server
	intercept func(proto.NodeID, *pb.NodeCommand) proto.Kind
}

type server struct {
	stream   *registry.Stream
	sequence uint64
	disks    []*pb.DiskStatus
	replicas map[uint64]*pb.ReplicaState
}

// New starts a cluster of n chunkservers that stops when the test ends.
func New(t *testing.T, n int) *Cluster { return start(t, n, false) }

// NewWithReserves is New for chunkservers on which background copies leave a reserve.
func NewWithReserves(t *testing.T, n int) *Cluster { return start(t, n, true) }

func start(t *testing.T, n int, reserves bool) *Cluster {
	c := &Cluster{
		Store: storetest.New(t), Tasks: syncx.NewGroup(), Locks: &chunklock.Table{}, Log: slog.New(slog.NewTextHandler(t.Output(), nil)),
		t: t, servers: map[proto.NodeID]*server{},
	}
	t.Cleanup(c.Tasks.Stop)
	storetest.AddNodes(t, c.Store, n)
	var infos []state.NodeInfo
	c.Store.Read(func(st *state.State) { infos = st.Nodes() })
	opts := registry.Options{Now: time.Now, DeadAfter: DeadAfter, Recent: Quiet, MinRoom: 1}
	if reserves {
		opts.ChunkSize = c.Store.Config().ChunkSize
	}
	c.Nodes = registry.New(opts, infos)
	c.Commands = &command.Sender{Nodes: c.Nodes, Cluster: c.Store.Config(), Log: c.Log, Timeout: 5 * time.Second, CopyTimeout: time.Minute, TagOf: c.Store.TagOf}
	for _, info := range infos {
		c.connect(info)
	}
	return c
}

var disks = []*pb.DiskStatus{{TotalBytes: 1 << 40, FreeBytes: 1 << 39}}

func (c *Cluster) connect(info state.NodeInfo) {
	node := info.ID
	c.must(c.Nodes.Register(registry.Identity{Node: node, Instance: info.Instance.String(), Incarnation: 1, Address: info.Address}, disks, 0))
	stream, err := c.Nodes.Connect(node, 1)
	c.must(err)
	c.Store.Read(func(st *state.State) {
		_, _, err = c.Nodes.Report(&pb.BlockReportRequest{Node: uint32(node), Incarnation: 1, Digests: make([]uint64, registry.Buckets)}, st)
	})
	c.must(err)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.servers[node] = &server{stream: stream, disks: disks, replicas: map[uint64]*pb.ReplicaState{}}
	c.Tasks.Go(func(ctx context.Context) {
		syncx.Every(ctx, time.Second/2, nil, func() { c.beat(node, func(*server, *pb.HeartbeatRequest) {}) })
	})
	c.Tasks.Go(func(ctx context.Context) {
		for {
			select {
			case cmd := <-stream.Commands():
				c.Tasks.Go(func(context.Context) { c.execute(node, cmd) })
			case <-ctx.Done():
				return
			}
		}
	})
}

func (c *Cluster) must(err error) {
	if c.t.Helper(); err != nil {
		c.t.Fatal(err)
	}
}

// beat sends a heartbeat that fill completes.
func (c *Cluster) beat(node proto.NodeID, fill func(*server, *pb.HeartbeatRequest)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.servers[node]
	s.sequence++
	req := &pb.HeartbeatRequest{Node: uint32(node), Incarnation: 1, Sequence: s.sequence, Disks: s.disks}
	fill(s, req)
	c.Store.Read(func(st *state.State) { c.Nodes.Heartbeat(s.stream, req, st) })
}

// Intercept has fn see each command first. It may sleep, and any result but OK fails it.
func (c *Cluster) Intercept(fn func(proto.NodeID, *pb.NodeCommand) proto.Kind) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.intercept = fn
}

func (c *Cluster) execute(node proto.NodeID, cmd *pb.NodeCommand) {
	c.mu.Lock()
	intercept, kind := c.intercept, proto.OK
	c.mu.Unlock()
	if intercept != nil {
		kind = intercept(node, cmd)
	}
	c.beat(node, func(s *server, req *pb.HeartbeatRequest) {
		set, fetch := cmd.GetSetVersion(), cmd.GetCopy()
		id := max(set.GetChunk(), fetch.GetChunk(), cmd.GetDelete().GetChunk(), cmd.GetMend().GetChunk(), cmd.GetTrim().GetChunk(), cmd.GetQuery().GetChunk())
		switch {
		case kind != proto.OK, cmd.GetMend() != nil, cmd.GetTrim() != nil, cmd.GetQuery() != nil, cmd.GetProbe() != nil, cmd.GetCompare() != nil:
		case set != nil && s.replicas[id] == nil && !set.Create:
			kind = proto.NoReplica
		case set != nil:
			old := s.replicas[id]
			s.replicas[id] = &pb.ReplicaState{Chunk: id, Version: set.Version, Unclean: set.Unclean, Length: old.GetLength()}
			s.replicas[id].Complete = set.Unclean && (!old.GetUnclean() || old.GetComplete())
		case fetch != nil:
			source := c.servers[proto.NodeID(fetch.Sources[0].Node)].replicas[cmp.Or(fetch.OfChunk, id)]
			if source.GetBroken() { // it serves nothing where the write has failed
				kind = proto.ChainBroken
				break
			}
			s.replicas[id] = &pb.ReplicaState{Chunk: id, Version: fetch.Version, Length: source.GetLength()}
		default:
			req.Removed = append([]uint64{id}, cmd.GetDeleteFreed().GetChunks()...)
			for _, removed := range req.Removed {
				delete(s.replicas, removed)
			}
		}
		req.Results = []*pb.CommandResult{{Id: cmd.Id, State: s.replicas[id]}}
		if members := cmd.GetCompare().GetMembers(); members != nil { // all replicas are equal
			req.Results[0].Difference = &pb.ReplicaDifference{Variants: make([]uint32, len(members))}
		}
		if kind != proto.OK {
			req.Results[0].Failure = proto.ToFailure(proto.E(kind, "", "", ""))
		}
	})
}

// Put gives a chunkserver a replica and reports it.
func (c *Cluster) Put(node proto.NodeID, id proto.ChunkID, replica *pb.ReplicaState) {
	replica.Chunk = uint64(id)
	c.beat(node, func(s *server, req *pb.HeartbeatRequest) {
		s.replicas[replica.Chunk], req.Changed = replica, []*pb.ReplicaState{replica}
	})
}

// SetDisks changes what a chunkserver reports of its disks.
func (c *Cluster) SetDisks(node proto.NodeID, disks ...*pb.DiskStatus) {
	c.beat(node, func(s *server, req *pb.HeartbeatRequest) { s.disks, req.Disks = disks, disks })
}

// Replica returns what a chunkserver holds of a chunk, or nil.
func (c *Cluster) Replica(node proto.NodeID, id proto.ChunkID) *pb.ReplicaState {
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.servers[node].replicas[uint64(id)]
}

// Kill disconnects a chunkserver and declares it dead.
func (c *Cluster) Kill(node proto.NodeID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.Nodes.Disconnect(node, c.servers[node].stream)
	c.Nodes.Bury(node, 1)
}

// AddChunk creates a file of one committed chunk with good replicas on the chain. The files are
// named f1, f2 and so on.
func (c *Cluster) AddChunk(size uint64, chain ...proto.NodeID) state.Chunk {
	c.t.Helper()
	c.files++
	file := storetest.AddFile(c.t, c.Store, fmt.Sprint("f", c.files), chain...)
	id := file.Chunks[0].ID
	for _, node := range chain {
		c.Put(node, id, &pb.ReplicaState{Version: 1, Length: size})
	}
	storetest.Apply(c.t, c.Store, &state.Commit{Inode: file.Inode, Size: size, Chunks: []proto.ChunkID{id}})
	return c.Chunk(id)
}

// AddChunks is AddChunk for many chunks, in few files. chain is called with the number of each.
func (c *Cluster) AddChunks(count int, chain func(i int) []proto.NodeID) (ids []proto.ChunkID) {
	c.t.Helper()
	for len(ids) < count {
		c.files++
		assign := &state.AssignChunks{Inode: storetest.AddFile(c.t, c.Store, fmt.Sprint("f", c.files)).Inode}
		for i := range min(count-len(ids), state.MaxAssign) {
			assign.Chains = append(assign.Chains, chain(len(ids)+i))
		}
		commit, held := &state.Commit{Inode: assign.Inode, Size: 1}, map[proto.NodeID][]*pb.ReplicaState{}
		for _, chunk := range storetest.Apply(c.t, c.Store, assign).Chunks {
			commit.Chunks = append(commit.Chunks, chunk.ID)
			for _, node := range chunk.Chain {
				held[node] = append(held[node], &pb.ReplicaState{Chunk: uint64(chunk.ID), Version: 1})
			}
		}
		for node, replicas := range held {
			c.beat(node, func(s *server, req *pb.HeartbeatRequest) {
				for _, replica := range replicas {
					s.replicas[replica.Chunk], req.Changed = replica, append(req.Changed, replica)
				}
			})
		}
		storetest.Apply(c.t, c.Store, commit)
		ids = append(ids, commit.Chunks...)
	}
	return ids
}

// Chunk returns a chunk that must be live.
func (c *Cluster) Chunk(id proto.ChunkID) state.Chunk {
	c.t.Helper()
	chunk, live := c.Store.Chunk(id)
	if !live {
		c.t.Fatalf("chunk %v is not live", id)
	}
	return chunk
}
