package meta

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// fakeNode is a chunkserver without disks: it remembers versions. A replica's length
// stands for its bytes.
type fakeNode struct {
	c        *cluster
	instance string
	address  string
	cluster  string
	epoch    uint64
	working  atomic.Int32 // orders
	pausing  atomic.Int32 // commands that wait for the latency
	id       uint32
	site     proto.Site
	levels   proto.LevelRange

	mu          sync.Mutex // protects below
	starts      uint32     // the chance in its incarnations
	incarnation uint64
	sequence    uint64
	replicas    map[proto.ChunkID]*pb.ReplicaState
	changed     []*pb.ReplicaState
	unfinished  []*pb.ReplicaState // writes, as a fence finds them
	removed     []uint64
	results     []*pb.CommandResult
	free        uint64
	size        uint64                           // of a disk that its replicas fill; 0: one of fakeDisk bytes with free
	refuse      func(*pb.NodeCommand) proto.Kind // of orders; nil: none
	deaf        bool                             // orders are not answered
	refuses     bool                             // nobody listens at its port
	copying     time.Duration                    // how long a copy takes
	latency     time.Duration                    // before a command runs, and before a coding command is answered
	dropsShards bool                             // an encoder cannot write to it
	sick        bool                             // its disk is sick: it has no room
	lostPower   bool                             // its start has followed a power cut
	withholds   bool                             // it sends no block reports
	mends       bool                             // what its damaged replicas lack is found elsewhere

	wake   chan struct{}
	cancel context.CancelFunc // nil: not running
	ended  chan struct{}
}

const fakeDisk = 1 << 40

func (c *cluster) addNode() *fakeNode {
	n := c.newNode()
	c.nodes = append(c.nodes, n)
	c.mu.Lock()
	c.dialable = append(c.dialable, n)
	c.mu.Unlock()
	n.start()
	synctest.Wait()
	return n
}

func (c *cluster) newNode() *fakeNode {
	i := len(c.nodes) + 1
	return &fakeNode{
		c: c, instance: fmt.Sprintf("00000000-0000-4000-8000-%012d", i), address: fmt.Sprintf("127.0.0.1:%d", 9420+i),
		replicas: map[proto.ChunkID]*pb.ReplicaState{}, levels: proto.SupportedLevels(), free: fakeDisk, wake: make(chan struct{}, 1),
	}
}

// start runs the chunkserver: it registers, reports and beats until kill.
func (n *fakeNode) start() {
	ctx, cancel := context.WithCancel(context.Background())
	n.set(func() { n.cancel, n.ended = cancel, make(chan struct{}) })
	n.starts++
	n.incarnation = uint64(proto.Incarnation(n.incarnation).Next(n.starts))
	n.sequence = 0
	go func() {
		defer close(n.ended)
		for ctx.Err() == nil {
			n.live(ctx)
			select {
			case <-time.After(time.Second):
			case <-ctx.Done():
			}
		}
	}()
}

// kill ends it like a crash of its process: the replicas stay.
func (n *fakeNode) kill() {
	if n.cancel != nil {
		n.cancel()
		<-n.ended
		n.set(func() { n.cancel = nil })
		synctest.Wait() // the master sees its stream end
	}
}

func (n *fakeNode) restart() {
	n.kill()
	n.start()
	synctest.Wait()
}

func (n *fakeNode) disks() []*pb.DiskStatus {
	if n.sick {
		return []*pb.DiskStatus{{Path: "/disk", TotalBytes: fakeDisk, Fault: "sick", Sick: true}}
	}
	if n.size != 0 {
		return []*pb.DiskStatus{{Path: "/disk", TotalBytes: n.size, FreeBytes: n.size - n.used()}}
	}
	return []*pb.DiskStatus{{Path: "/disk", TotalBytes: fakeDisk, FreeBytes: n.free}}
}

func (n *fakeNode) registration() *pb.RegisterDataNodeRequest {
	return &pb.RegisterDataNodeRequest{
		LostPower: n.lostPower, Levels: n.levels.Wire(),
		Cluster: n.cluster, Node: n.id, Incarnation: n.incarnation, Address: n.address, Instance: n.instance,
		Chunks: uint64(len(n.replicas)), Disks: n.disks(), Version: "fake", Epoch: n.epoch,
		Host: n.site.Host, Rack: n.site.Rack, Labels: n.site.Labels,
	}
}

// doubt is what the chunkserver does that is told that its folders were set back.
func (n *fakeNode) doubt(newest uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, r := range n.replicas {
		r.Unclean = true
	}
	n.incarnation = uint64(proto.Incarnation(newest).Next(0))
}

// live is one connection.
func (n *fakeNode) live(ctx context.Context) {
	service := pb.NewDataNodesClient(n.c.conn)
	reply, err := service.RegisterDataNode(ctx, n.registration())
	if err != nil {
		return
	}
	if reply.Newest != 0 {
		n.doubt(reply.Newest)
		return
	}
	n.c.mu.Lock()
	n.cluster, n.id, n.epoch = reply.Cluster, reply.Node, reply.Epoch
	n.c.mu.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := service.Heartbeat(ctx)
	if err != nil || stream.Send(n.beat()) != nil {
		return
	}
	received := make(chan struct{})
	var copiers sync.WaitGroup
	go func() {
		defer close(received)
		defer copiers.Wait()
		defer cancel()
		for {
			command, err := stream.Recv()
			if err != nil {
				return
			}
			for _, command := range append([]*pb.NodeCommand{command}, command.More...) {
				n.working.Add(1)
				obey := func() { defer n.working.Add(-1); n.obey(ctx, command) }
				if command.GetCopy() != nil || command.GetEncode() != nil {
					copiers.Go(obey)
				} else {
					obey()
				}
			}
		}
	}()
	n.report(ctx, service)
	beat := time.NewTicker(time.Duration(reply.HeartbeatMs) * time.Millisecond)
	defer beat.Stop()
	working := time.NewTicker(proto.WorkingBeat)
	defer working.Stop()
	report := time.NewTicker(time.Duration(reply.ReportMs) * time.Millisecond)
	defer report.Stop()
	for ctx.Err() == nil {
		select {
		case <-report.C:
			n.report(ctx, service)
			continue
		case <-beat.C:
		case <-working.C:
			if n.working.Load() == 0 {
				continue
			}
		case <-n.wake:
		case <-ctx.Done():
			continue
		}
		if stream.Send(n.beat()) != nil {
			break
		}
	}
	cancel()
	<-received
}

func (n *fakeNode) next() uint64 { n.sequence++; return n.sequence }

func (n *fakeNode) beat() *pb.HeartbeatRequest {
	n.mu.Lock()
	defer n.mu.Unlock()
	req := &pb.HeartbeatRequest{
		Node: n.id, Incarnation: n.incarnation, Sequence: n.next(), Disks: n.disks(), Chunks: uint64(len(n.replicas)),
		Changed: n.changed, Removed: n.removed, Results: n.results,
	}
	n.changed, n.removed, n.results = nil, nil, nil
	return req
}

func (n *fakeNode) report(ctx context.Context, service pb.DataNodesClient) {
	n.mu.Lock()
	if n.withholds {
		n.mu.Unlock()
		return
	}
	digests := make([]uint64, 1024)
	req := &pb.BlockReportRequest{Node: n.id, Incarnation: n.incarnation, Sequence: n.next()}
	for id, r := range n.replicas {
		digests[proto.BucketOf(id, 1024)] += proto.ReplicaDigest(id, proto.Version(r.Version), proto.FlagsOf(r.Unclean, r.Corrupt, r.Complete, r.Broken).OnDisk(r.Slow, r.Failing))
	}
	n.mu.Unlock()
	req.Digests = digests
	for {
		reply, err := service.BlockReport(ctx, req)
		if err != nil || len(reply.Wanted) == 0 {
			return
		}
		n.mu.Lock()
		req = &pb.BlockReportRequest{Node: n.id, Incarnation: n.incarnation, Sequence: n.next()}
		for _, b := range reply.Wanted {
			bucket := &pb.Bucket{Bucket: b}
			for id, r := range n.replicas {
				if proto.BucketOf(id, 1024) == b {
					bucket.Replicas = append(bucket.Replicas, r)
				}
			}
			req.Buckets = append(req.Buckets, bucket)
		}
		n.mu.Unlock()
	}
}

// obey carries an order out as a chunkserver does.
func (n *fakeNode) obey(ctx context.Context, command *pb.NodeCommand) {
	if command.Id != 0 && !n.pause(ctx) {
		return
	}
	if command.GetEncode() != nil || command.GetCopy().GetCoded() != nil {
		n.obeyCoded(ctx, command)
		return
	}
	n.mu.Lock()
	copying := n.copying
	whole := n.replicas[proto.ChunkID(command.GetCopy().GetChunk())] == nil
	n.mu.Unlock()
	var copied *pb.ReplicaState
	if order := command.GetCopy(); order != nil {
		done := func() {}
		if whole { // else little is fetched
			done = n.c.copies(n.id, order.Sources[0].Node)
		}
		select {
		case <-time.After(copying):
		case <-ctx.Done():
		}
		done()
		if ctx.Err() != nil {
			return
		}
		copied = n.c.source(order)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	var id proto.ChunkID
	var what string
	var run func() proto.Kind
	result := &pb.CommandResult{Id: command.Id}
	switch c := command.Command.(type) {
	case *pb.NodeCommand_SetVersion:
		s := c.SetVersion
		id, what = proto.ChunkID(s.Chunk), fmt.Sprintf("set version %d", s.Version)
		if s.Create {
			what += " or create"
		}
		if s.Stands {
			what += " as it is"
		}
		if s.Unclean {
			what += " and be unclean"
		}
		if s.Verify {
			what += " if all is sound"
		}
		run = func() proto.Kind { return n.setVersion(s) }
	case *pb.NodeCommand_Copy:
		s := c.Copy
		var from []uint32
		for _, r := range s.Sources {
			from = append(from, r.Node)
		}
		id, what = proto.ChunkID(s.Chunk), fmt.Sprintf("copy version %d from %v", s.Version, from)
		if s.OfChunk != 0 {
			what = fmt.Sprintf("clone version %d of version %d from %v", s.Version, s.OfVersion, from)
		}
		run = func() proto.Kind { return n.copy(copied) }
	case *pb.NodeCommand_Delete:
		id, what = proto.ChunkID(c.Delete.Chunk), fmt.Sprintf("delete up to version %d: %s", c.Delete.Version, c.Delete.Reason)
		run = func() proto.Kind { delete(n.replicas, id); return proto.OK }
	case *pb.NodeCommand_DeleteFreed:
		what = fmt.Sprintf("delete freed %v up to versions %v", c.DeleteFreed.Chunks, c.DeleteFreed.Versions)
		run = func() proto.Kind {
			for _, freed := range c.DeleteFreed.Chunks {
				delete(n.replicas, proto.ChunkID(freed))
				n.removed = append(n.removed, freed)
			}
			return proto.OK
		}
	case *pb.NodeCommand_Query:
		id, what = proto.ChunkID(c.Query.Chunk), "query"
		run = func() proto.Kind { return proto.OK }
	case *pb.NodeCommand_Sync:
		what, run = "sync", func() proto.Kind { result.Synced = c.Sync.Chunks; return proto.OK }
	case *pb.NodeCommand_CheckFilled:
		length := n.replicas[proto.ChunkID(c.CheckFilled.Chunk)].GetLength()
		what, run = "check", func() proto.Kind { result.Filled = length >= c.CheckFilled.End; return proto.OK }
	case *pb.NodeCommand_ConfirmFence:
		what, run = "confirm fence", func() proto.Kind { result.Pending = n.unfinished; return proto.OK }
	case *pb.NodeCommand_Mend:
		id, what = proto.ChunkID(c.Mend.Chunk), fmt.Sprintf("mend version %d", c.Mend.Version)
		run = func() proto.Kind { return n.mend(c.Mend) }
	case *pb.NodeCommand_Reserve:
		r := c.Reserve
		id, what = proto.ChunkID(r.Chunk), "reserve"
		run = func() proto.Kind {
			return n.setVersion(&pb.SetVersion{Chunk: r.Chunk, Version: r.Version, Create: r.Create})
		}
	case *pb.NodeCommand_Release:
		id, what, run = proto.ChunkID(c.Release.Chunk), "release", func() proto.Kind { return proto.OK }
	case *pb.NodeCommand_Compare: // all replicas are equal
		result.Difference = &pb.ReplicaDifference{Variants: make([]uint32, len(c.Compare.Members))}
		n.answerQuietly(result)
		return
	case *pb.NodeCommand_Probe, *pb.NodeCommand_FindTails: // all is well
		n.answerQuietly(result)
		return
	default:
		return
	}
	kind := proto.OK
	if n.refuse != nil {
		kind = n.refuse(command)
	}
	answer := "silence"
	if !n.deaf {
		if kind == proto.OK {
			kind = run()
		}
		answer = kind.String()
	}
	n.c.note("master -> %d: %s = %s", n.id, what, answer)
	if n.deaf {
		return
	}
	result.State = n.replicas[id]
	if kind != proto.OK {
		result.Failure = proto.ToFailure(proto.E(kind, what, "", ""))
	}
	n.results = append(n.results, result)
	n.kick()
}

// answerQuietly answers the master's routine checks outside the transcript. It needs mu.
func (n *fakeNode) answerQuietly(result *pb.CommandResult) {
	if !n.deaf {
		n.results = append(n.results, result)
		n.kick()
	}
}

func (n *fakeNode) setVersion(s *pb.SetVersion) proto.Kind {
	r := n.replicas[proto.ChunkID(s.Chunk)]
	switch {
	case r == nil && !s.Create:
		return proto.NoReplica
	case r != nil && r.Version > s.Version:
		return proto.WrongVersion
	case r.GetUnclean() && !s.Stands && !s.Unclean:
		return proto.Unavailable
	case (r.GetFailing() || r.GetCorrupt()) && r.Version == s.Version && !s.Verify:
		return proto.OK
	case r.GetFailing():
		return proto.IO
	}
	n.replicas[proto.ChunkID(s.Chunk)] = &pb.ReplicaState{
		Chunk: s.Chunk, Version: s.Version, Length: r.GetLength(), Slow: r.GetSlow(),
		Unclean: s.Unclean, Complete: s.Unclean && (r.GetComplete() || !r.GetUnclean()),
	}
	return proto.OK
}

// source finds who can be copied from; nil: nobody.
func (c *cluster) source(order *pb.CopyChunk) *pb.ReplicaState {
	for _, s := range order.Sources {
		n := c.node(s.Node)
		n.mu.Lock()
		chunk, version := order.Chunk, order.Version
		if order.OfChunk != 0 {
			chunk, version = order.OfChunk, order.OfVersion
		}
		r := n.replicas[proto.ChunkID(chunk)]
		serves := n.cancel != nil && r != nil && r.Version == version && (!r.Unclean || order.Salvage) && !r.Corrupt
		n.mu.Unlock()
		if serves {
			return &pb.ReplicaState{Chunk: order.Chunk, Version: order.Version, Length: r.Length}
		}
	}
	return nil
}

func (n *fakeNode) mend(order *pb.MendChunk) proto.Kind {
	r := n.replicas[proto.ChunkID(order.Chunk)]
	if r == nil || r.Version != order.Version || !n.mends {
		return proto.DataCorrupt
	}
	r.Corrupt = false
	return proto.OK
}

// copy takes over what another one has, unless what is here is newer or as good.
func (n *fakeNode) copy(from *pb.ReplicaState) proto.Kind {
	if from == nil {
		return proto.NoReplica
	}
	switch r := n.replicas[proto.ChunkID(from.Chunk)]; {
	case r != nil && r.Version > from.Version:
		return proto.WrongVersion
	case r != nil && r.Version == from.Version && !r.Unclean && !r.Corrupt:
		return proto.OK
	}
	n.replicas[proto.ChunkID(from.Chunk)] = &pb.ReplicaState{Chunk: from.Chunk, Version: from.Version, Length: from.Length}
	return proto.OK
}

func (n *fakeNode) kick() {
	select {
	case n.wake <- struct{}{}:
	default:
	}
}

// hold makes it have a replica; with tell the next heartbeat says so.
func (n *fakeNode) hold(state *pb.ReplicaState, tell bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.replicas[proto.ChunkID(state.Chunk)] = state
	if tell {
		n.changed = append(n.changed, state)
		n.kick()
	}
}

func (n *fakeNode) has(id uint64) (version uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if r := n.replicas[proto.ChunkID(id)]; r != nil {
		return r.Version
	}
	return 0
}

func (n *fakeNode) set(fn func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	fn()
}

// node finds a chunkserver by id.
func (c *cluster) node(id uint32) *fakeNode {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.IndexFunc(c.nodes, func(n *fakeNode) bool { return n.id == id })
	return c.nodes[i]
}
