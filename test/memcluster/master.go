package memcluster

import (
	"context"
	"io"
	"slices"
	"time"

	"github.com/google/uuid"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/meta"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Conn returns a connection to the master, which is closed when the test ends.
func (c *Cluster) Conn(extra ...grpc.DialOption) *leader.Conn {
	c.t.Helper()
	conn := c.connect(extra...)
	c.t.Cleanup(func() { check(c.t, conn.Close()) })
	return conn
}

func (c *Cluster) connect(extra ...grpc.DialOption) *leader.Conn {
	c.t.Helper()
	options := append(c.DialOptions(),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true)),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Dial, MinConnectTimeout: time.Second}))
	conn, err := leader.Dial(MasterAddress, append(options, extra...)...)
	if err != nil {
		c.t.Fatalf("connect to the master: %v", err)
	}
	return conn
}

func (c *Cluster) probe() meta.Probe {
	c.t.Helper()
	master, runs := c.host(MasterAddress).running().(*meta.Master)
	if !runs {
		c.t.Fatalf("the master does not run")
	}
	return meta.Probe{Master: master}
}

func (c *Cluster) status() *pb.StatusReply {
	c.t.Helper()
	reply, err := c.probe().Master.Status(context.Background(), &pb.StatusRequest{})
	check(c.t, err)
	return reply
}

func (c *Cluster) inode(ino proto.InodeID) meta.InodeState {
	c.t.Helper()
	state, err := c.probe().Inode(ino)
	check(c.t, err)
	return state
}

// Sessions returns the number of live sessions.
func (c *Cluster) Sessions() int { return len(c.status().GetSessions()) }

// Resumed reports whether every session has connected since the master started.
func (c *Cluster) Resumed() bool {
	return !slices.ContainsFunc(c.status().GetSessions(), func(s *pb.SessionStatus) bool { return s.Levels == nil })
}

// Expire ends all sessions as if they had timed out.
func (c *Cluster) Expire() {
	c.t.Helper()
	for _, s := range c.status().GetSessions() {
		check(c.t, c.probe().Expire(proto.SessionID(s.Session)))
	}
}

// Opens returns how often all sessions together have an inode open, as far as the master knows.
func (c *Cluster) Opens(ino proto.InodeID) int { return c.inode(ino).Opens }

// Lease returns the strongest lease that a session holds on an inode.
func (c *Cluster) Lease(ino proto.InodeID) pb.LeaseMode { return c.inode(ino).Lease }

// Locks returns how many locks on a file are held at the master, and so not delegated.
func (c *Cluster) Locks(ino proto.InodeID) (held int) {
	c.t.Helper()
	conn := c.connect()
	defer func() { check(c.t, conn.Close()) }()
	stream, err := pb.NewInquiriesClient(conn).ListLocks(context.Background(), &pb.ListLocksRequest{})
	for err == nil {
		var reply *pb.ListLocksReply
		reply, err = stream.Recv()
		for _, l := range reply.GetLocks() {
			if l.Lock.Inode == uint64(ino) && !l.Waiting && !l.Delegated {
				held++
			}
		}
	}
	if err != io.EOF {
		check(c.t, err)
	}
	return held
}

// Location returns where a chunk of a file is, or nil for a hole.
func (c *Cluster) Location(ino proto.InodeID, index uint64) *pb.ChunkLocation {
	for _, l := range c.inode(ino).Chunks {
		if l.Index == index {
			return l
		}
	}
	return nil
}

// Chain returns the chunkservers of a file's chunk, head first, or nil for a hole.
func (c *Cluster) Chain(ino proto.InodeID, index uint64) (chain []*Node) {
	for _, r := range c.Location(ino, index).GetChain() {
		chain = append(chain, c.Nodes[r.Node-1])
	}
	return chain
}

// Shards returns the chunkservers of a coded chunk, those with data shards first.
func (c *Cluster) Shards(ino proto.InodeID, index uint64) (nodes []*Node) {
	for _, s := range c.Location(ino, index).GetCoding().GetShards() {
		nodes = append(nodes, c.Nodes[s.Replica.Node-1])
	}
	return nodes
}

// Shared reports whether a chunk of a file is reflinked, sealed or coded.
func (c *Cluster) Shared(ino proto.InodeID, index uint64) bool {
	return c.Location(ino, index).GetShared()
}

// Replica returns what a chunkserver holds of a file's chunk at the current version, and whether a
// sync has followed its last write. ok is false if it has no such replica.
func (c *Cluster) Replica(n *Node, ino proto.InodeID, index uint64) (data []byte, synced, ok bool) {
	l := c.Location(ino, index)
	if l == nil {
		return nil, false, false
	}
	return n.Content(c.chunkName(l.Chunk), proto.Version(l.Version))
}

func (c *Cluster) chunkName(id uint64) uuid.UUID {
	cluster, err := proto.ParseClusterID(c.status().GetCluster())
	check(c.t, err)
	return cluster.ChunkUUID(proto.ChunkID(id))
}

// RaiseVersions gives each committed chunk of a file a new version, as a repair does.
func (c *Cluster) RaiseVersions(ino proto.InodeID) {
	c.t.Helper()
	check(c.t, c.probe().RaiseVersions(context.Background(), ino))
}

// Seal recalls the leases on a file and seals its chunks, which is the first step of encoding.
func (c *Cluster) Seal(ino proto.InodeID) {
	c.t.Helper()
	check(c.t, c.probe().Seal(context.Background(), ino))
}

// DropUncommitted frees the chunks of a file that were assigned but not committed.
func (c *Cluster) DropUncommitted(ino proto.InodeID) {
	c.t.Helper()
	check(c.t, c.probe().DropUncommitted(context.Background(), ino))
}

// AwaitCoded waits until the master has erasure-coded a chunk, as the file's policy must demand.
func (c *Cluster) AwaitCoded(ino proto.InodeID, index uint64) {
	c.t.Helper()
	c.await("the encoding", func() bool { return c.Location(ino, index).GetCoding() != nil })
}

// Drain has the master move everything off a chunkserver, and then puts that back into service.
func (c *Cluster) Drain(n *Node) {
	c.t.Helper()
	decommission := func(on bool) {
		request := &pb.OperateRequest{Move: pb.Move_MOVE_DECOMMISSION, Node: uint32(n.ID), On: on}
		check(c.t, c.probe().Operate(context.Background(), request))
	}
	decommission(true)
	c.await("the drain", func() bool { return n.replicas() == 0 })
	decommission(false)
}
