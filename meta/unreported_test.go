package meta

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// nextTerm begins a new term. The chunkservers, except the lost ones, move to it at once, and never
// send a block report.
func (c *cluster) nextTerm(lost ...uint32) {
	c.t.Helper()
	c.master.endTerm()
	for _, n := range c.nodes {
		n.kill()
	}
	if err := c.master.beginTerm(); err != nil {
		c.t.Fatal(err)
	}
	for _, n := range c.nodes {
		if n.withholds = true; !slices.Contains(lost, n.id) {
			n.start()
		}
	}
	if err := c.master.term.freshness.Await(c.t.Context()); err != nil {
		c.t.Fatal(err)
	}
	c.take()
}

func (one *client) wantLocation(f *pb.CreateReply, want string) {
	one.c.t.Helper()
	if got := show(one.locate(f)); got != want {
		one.c.t.Errorf("the chunk is at %s, want %s", got, want)
	}
}

// wantChain reports a failure and expects a new chain without any delay.
func (one *client) wantChain(f *pb.CreateReply, req *pb.ReportChainFailureRequest, want string) {
	t := one.c.t
	t.Helper()
	req.Caller, req.Inode, req.Chunk = one.asks(), f.Attr.Inode, f.Chunk.Chunk
	began := time.Now()
	got := show(must[*pb.ChunkLocation](t)(one.api().ReportChainFailure(t.Context(), req)))
	if got != want || time.Since(began) > 0 {
		t.Errorf("got the chain %s after %v, want %s at once", got, time.Since(began), want)
	}
}

// afterFailover runs a test with a file on chunkservers 1, 2 and 3, after before and a new term.
func afterFailover(t *testing.T, before func(*cluster, *pb.CreateReply), lost []uint32, test func(*client, *pb.CreateReply)) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		f := one.file("f")
		one.write(f)
		if before != nil {
			before(c, f)
		}
		one.vanish()
		c.nextTerm(lost...)
		one = one.resume(f)
		defer one.vanish()
		test(one, f)
	})
}

func TestNewTermServesWithoutBlockReports(t *testing.T) {
	afterFailover(t, nil, nil, func(one *client, f *pb.CreateReply) {
		c, t := one.c, one.c.t
		one.wantLocation(f, "1: 1 2 3")
		if commands := c.take(); commands != "" {
			t.Errorf("a location took commands:\n%s", commands)
		}
		if s := c.status(); !s.SafeMode || s.Chunks.Missing+s.Chunks.UnderReplicated != 0 {
			t.Errorf("safe mode %v, chunks %v", s.SafeMode, s.Chunks)
		}
		one.wantChain(f, &pb.ReportChainFailureRequest{Version: 1, Failed: []uint32{2}}, "2: 1 3")
		created := one.file("g")
		one.write(created)
		one.wantLocation(created, show(created.Chunk))
	})
}

func TestNoChainIsBuiltOnPresumedReplicas(t *testing.T) {
	damage := func(c *cluster, f *pb.CreateReply) {
		c.node(1).hold(&pb.ReplicaState{Chunk: f.Chunk.Chunk, Version: 1, Unclean: true, Length: 5}, false)
		c.node(2).set(func() { clear(c.node(2).replicas) })
		c.node(3).hold(&pb.ReplicaState{Chunk: f.Chunk.Chunk, Version: 1, Length: 100}, false)
	}
	afterFailover(t, damage, nil, func(one *client, f *pb.CreateReply) {
		one.wantChain(f, &pb.ReportChainFailureRequest{Version: 1}, "2: 3 1")
		if r := one.c.node(1).replicas[proto.ChunkID(f.Chunk.Chunk)]; r.Length != 100 || r.Unclean {
			one.c.t.Errorf("the new member holds %v", r)
		}
	})
}

func TestReaderFinishesChainChangeOfPreviousTerm(t *testing.T) {
	logOnly := func(c *cluster, f *pb.CreateReply) {
		for _, n := range c.nodes {
			n.kill()
		}
		must[state.Result](c.t)(c.master.store.Propose(&state.SetChain{
			Chunk: proto.ChunkID(f.Chunk.Chunk), From: 1, To: 2, Chain: []proto.NodeID{1, 2, 3},
		}))
	}
	afterFailover(t, logOnly, nil, func(one *client, f *pb.CreateReply) {
		one.wantLocation(f, "2: 1 2 3")
		synctest.Wait()
		for _, n := range one.c.nodes {
			if version := n.has(f.Chunk.Chunk); version != 2 {
				one.c.t.Errorf("chunkserver %d has version %d", n.id, version)
			}
		}
	})
}

// The first chunkserver to register has lost power with the master. The others have every byte.
func TestUncleanReplicaWaitsForMembersThatHaveNotRegistered(t *testing.T) {
	powerLoss := func(c *cluster, f *pb.CreateReply) {
		c.node(1).hold(&pb.ReplicaState{Chunk: f.Chunk.Chunk, Version: 1, Unclean: true, Length: 5}, false)
	}
	afterFailover(t, powerLoss, []uint32{2, 3}, func(one *client, f *pb.CreateReply) {
		c, id := one.c, proto.ChunkID(f.Chunk.Chunk)
		before, _ := c.master.store.Chunk(id)
		err := c.master.term.chains.CatchUp(c.t.Context(), before)
		if after, _ := c.master.store.Chunk(id); err != nil || after.Version != before.Version {
			c.t.Errorf("the unclean replica was given version %v (%v)", after.Version, err)
		}
	})
}

func TestChunkserverLostWithTheLeaderDelaysNoWriter(t *testing.T) {
	for _, suspects := range [][]uint32{{2}, nil} { // a location from the old term, and from the new
		afterFailover(t, nil, []uint32{2}, func(one *client, f *pb.CreateReply) {
			if suspects == nil {
				time.Sleep(chain.RegistrationWait)
			}
			one.wantLocation(f, "1: 1 (2) 3")
			if missing := one.c.status().Chunks.Missing; missing != 0 {
				one.c.t.Errorf("%d chunks are missing", missing)
			}
			one.wantChain(f, &pb.ReportChainFailureRequest{Version: 1, Failed: suspects}, "2: 1 3")
			if members := one.file("g").Chunk.Chain; len(members) != 2 {
				one.c.t.Errorf("a new chunk is on %v", members)
			}
		})
	}
}

// Members that are only slow to register must not be dropped for one whose disk may be failing.
func TestNewTermLeavesNoChunkWithOneReplicaInHaste(t *testing.T) {
	for _, suspected := range []bool{true, false} {
		inCluster(t, 4, Config{}, func(c *cluster) {
			t, one := c.t, c.connect(&pb.Hello{})
			f := one.file("f")
			one.write(f)
			members := f.Chunk.Chain
			one.vanish()
			c.nextTerm(members[1].Node, members[2].Node)
			one = one.resume(f)
			defer one.vanish()
			req := &pb.ReportChainFailureRequest{Inode: f.Attr.Inode, Chunk: f.Chunk.Chunk, Version: 1}
			if suspected {
				req.Failed = []uint32{members[1].Node}
			}
			time.Sleep(chain.RegistrationWait)
			req.Caller = one.asks()
			if l, err := one.api().ReportChainFailure(t.Context(), req); proto.KindOf(proto.FromStatus(err)) != proto.Unavailable {
				t.Fatalf("got the chain %v and the error %v, want Unavailable", l, err)
			}
			c.node(members[2].Node).start()
			synctest.Wait()
			one.wantChain(f, req, fmt.Sprintf("2: %d %d", members[0].Node, members[2].Node))
		})
	}
}

func TestUnshareAndLengthRecoveryNeedNoBlockReports(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		_, to := one.shared()
		log := one.file("log")
		for _, n := range c.nodes {
			n.hold(&pb.ReplicaState{Chunk: log.Chunk.Chunk, Version: 1, Length: 500}, true)
		}
		must[state.Result](c.t)(c.master.store.Propose(&state.Commit{
			Inode: proto.InodeID(log.Attr.Inode), Size: 100, Chunks: []proto.ChunkID{proto.ChunkID(log.Chunk.Chunk)}, Growing: true,
		}))
		one.vanish()
		c.nextTerm()
		one = one.resume(to)
		defer one.vanish()
		began := time.Now()
		if copies := must[[]*pb.ChunkLocation](c.t)(one.assign(to, 1)); copies[0].Shared {
			c.t.Errorf("the chunk is still shared: %v", copies[0])
		}
		if size := one.sizeOf(log); size != 500 || time.Since(began) > 0 {
			c.t.Errorf("recovered %d bytes after %v", size, time.Since(began))
		}
	})
}

func TestFsckWaitsForReportsThatOutlastSafeMode(t *testing.T) {
	afterFailover(t, nil, nil, func(one *client, _ *pb.CreateReply) {
		c := one.c
		time.Sleep(2 * time.Minute)
		if s := c.status(); s.SafeMode || s.Chunks.Missing != 0 {
			c.t.Errorf("safe mode %v, chunks %v", s.SafeMode, s.Chunks)
		}
		err := c.master.term.admin.Fsck(c.t.Context(), &pb.FsckRequest{}, func(finding *pb.FsckFinding) error {
			c.t.Errorf("fsck found %v", finding)
			return nil
		})
		if commands := c.take(); proto.KindOf(err) != proto.Unavailable || commands != "" {
			c.t.Errorf("fsck: %v, commands:\n%s", err, commands)
		}
	})
}

func TestFencingWaitsOnlyUntilTheChunkserversConnect(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		f := one.file("f")
		one.write(f)
		one.vanish()
		c.master.endTerm()
		for _, n := range c.nodes {
			n.kill()
		}
		if err := c.master.beginTerm(); err != nil {
			c.t.Fatal(err)
		}
		c.master.term.chains.FenceFile(proto.InodeID(f.Attr.Inode))
		time.Sleep(20 * time.Millisecond)
		for _, n := range c.nodes {
			n.withholds = true
			n.start()
		}
		time.Sleep(20 * time.Millisecond)
		one = one.resume(f)
		defer one.vanish()
		one.wantLocation(f, "2: 1 2 3")
	})
}

// Clients take chunks in batches, so they commit those of the previous term for a long time.
func TestChunkOfThePreviousTermIsReadableOnceCommitted(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		t := c.t
		one := c.connect(&pb.Hello{})
		f := one.file("f")
		one.vanish()
		c.nextTerm()
		for _, n := range c.nodes {
			n.kill()
			n.withholds = false
			n.start()
		}
		synctest.Wait()
		one = one.resume(f)
		defer one.vanish()
		if c.status().SafeMode {
			t.Fatal("the chunkservers have not reported")
		}

		one.commitFirst(f) // before any chunkserver has mentioned the replica
		one.wantLocation(f, "1: 1 2 3")
		if s := c.status().Chunks; s.Missing+s.UnderReplicated != 0 {
			t.Errorf("chunks %v", s)
		}
		if err := c.master.term.admin.Fsck(t.Context(), &pb.FsckRequest{}, func(finding *pb.FsckFinding) error {
			if finding.Summary == nil {
				t.Errorf("fsck found %v", finding)
			}
			return nil
		}); err != nil {
			t.Error(err)
		}

		// The client's word does not last: chunkserver 3 has lost its replica.
		for _, n := range c.nodes[:2] {
			n.hold(&pb.ReplicaState{Chunk: f.Chunk.Chunk, Version: 1}, true)
		}
		for range 2 {
			c.node(3).kick()
			synctest.Wait()
		}
		one.wantLocation(f, "1: 1 2 (3)")
	})
}

func TestReplicasThatAreNeverReportedAreReplaced(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		defer one.vanish()
		f := one.file("f")
		one.write(f)
		n := c.nodes[0]
		n.set(func() { n.withholds = true })
		n.restart()
		time.Sleep(time.Minute)
		lines, _ := c.fsck(false)
		if s := c.status(); s.Chunks.UnderReplicated != 1 || len(lines) != 1 || s.Nodes[0].Unreachable {
			c.t.Errorf("status %v, fsck %v", s, lines)
		}
		c.addNode()
		time.Sleep(time.Minute)
		one.wantLocation(f, "2: 2 3 4")
	})
}
