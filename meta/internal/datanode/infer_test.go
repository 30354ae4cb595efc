package datanode

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/meta/internal/nodetest"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// failOver returns the Service of a new term. Three chunkservers have registered with it, and the log
// has so many chunks on them. The digests are those of one that holds them all.
func failOver(t *testing.T, chunks int) (s *Service, ids []proto.ChunkID, digests []uint64) {
	c := nodetest.New(t, 3)
	ids = c.AddChunks(chunks, func(int) []proto.NodeID { return []proto.NodeID{1, 2, 3} })
	s, digests = newService(c, nil), make([]uint64, registry.Buckets)
	s.cfg.Nodes = registry.New(registry.Options{Now: time.Now, DeadAfter: time.Hour}, nil)
	s.cfg.Orphaned = func([]registry.Stray) {}
	for node := range proto.NodeID(3) {
		if err := s.cfg.Nodes.Register(registry.Identity{Node: node + 1, Incarnation: 1}, nil, 0); err != nil {
			t.Fatal(err)
		}
	}
	for _, id := range ids {
		digests[proto.BucketOf(id, registry.Buckets)] += proto.ReplicaDigest(id, 1, 0)
	}
	return s, ids, digests
}

func report(t *testing.T, s *Service, node uint32, req *pb.BlockReportRequest) []uint32 {
	req.Node, req.Incarnation, req.Sequence = node, 1, 1
	reply, err := s.BlockReport(req)
	if err != nil {
		t.Error(err)
	}
	return reply.GetWanted()
}

func TestFirstReportsNeedNoBuckets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, ids, digests := failOver(t, 3*inferSlots)
		var group sync.WaitGroup
		s.reporting <- struct{}{} // so that they arrive together
		for node := range uint32(3) {
			group.Go(func() {
				if wanted := report(t, s, node+1, &pb.BlockReportRequest{Digests: digests}); len(wanted) > 0 {
					t.Errorf("%d buckets are wanted", len(wanted))
				}
			})
		}
		synctest.Wait()
		<-s.reporting
		group.Wait()
		last, _ := s.cfg.Store.Chunk(ids[len(ids)-1])
		if s.cfg.Nodes.Held() != uint64(len(ids)) || s.cfg.Nodes.Good(last) != 3 || s.inferrer.done != registry.Buckets {
			t.Errorf("%d chunks are held after %d buckets were read", s.cfg.Nodes.Held(), s.inferrer.done)
		}
	})
}

// Nothing in a bucket counts on the log's word unless the digest confirms all of it, and is current.
func TestOnlyAMatchingDigestConfirmsReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, ids, digests := failOver(t, 2*registry.Buckets)
		missing, older, corrupt, removed, accused := ids[0], ids[1], ids[2], ids[3], ids[4]
		replace := func(id proto.ChunkID, digest uint64) {
			digests[proto.BucketOf(id, registry.Buckets)] += digest - proto.ReplicaDigest(id, 1, 0)
		}
		replace(missing, 0)
		replace(corrupt, proto.ReplicaDigest(corrupt, 1, proto.ReplicaCorrupt))
		if _, err := s.cfg.Store.Propose(&state.SetChain{Chunk: older, From: 1, To: 2, Chain: []proto.NodeID{1, 2, 3}}); err != nil {
			t.Fatal(err)
		}
		nodes := s.cfg.Nodes
		stream, _ := nodes.Connect(1, 1)
		s.cfg.Store.Read(func(st *state.State) {
			known := []*pb.ReplicaState{{Chunk: uint64(accused), Version: 1}}
			nodes.Heartbeat(stream, &pb.HeartbeatRequest{Node: 1, Incarnation: 1, Sequence: 1, Changed: known}, st)
			nodes.Heartbeat(stream, &pb.HeartbeatRequest{Node: 1, Incarnation: 1, Sequence: 2, Removed: []uint64{uint64(removed)}}, st)
			c, _ := st.Chunk(accused)
			nodes.Accuse(c, 1)
		})
		var doubted []uint32
		for _, id := range ids[:4] {
			doubted = append(doubted, proto.BucketOf(id, registry.Buckets))
		}
		if wanted := report(t, s, 1, &pb.BlockReportRequest{Digests: digests}); !slices.Equal(wanted, doubted) || nodes.Reported(1) {
			t.Errorf("the buckets %v are wanted, not %v", wanted, doubted)
		}
		for _, id := range ids {
			c, _ := s.cfg.Store.Chunk(id)
			if want := id != accused && !slices.Contains(doubted, proto.BucketOf(id, registry.Buckets)); (nodes.Good(c) == 1) != want {
				t.Errorf("chunk %v has %d good replicas", id, nodes.Good(c))
			}
		}
	})
}

func TestSafeModeOutlastsReportsThatAdvance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, ids, digests := failOver(t, 10)
		mode := NewSafeMode(s.cfg.Store, s.cfg.Nodes, s.cfg.Log, time.Now, time.Minute)
		for i := range digests {
			digests[i]++
		}
		report(t, s, 1, &pb.BlockReportRequest{Digests: digests})
		send := func(id proto.ChunkID) {
			bucket := &pb.Bucket{Bucket: proto.BucketOf(id, registry.Buckets), Replicas: []*pb.ReplicaState{{Chunk: uint64(id), Version: 1}}}
			report(t, s, 1, &pb.BlockReportRequest{Buckets: []*pb.Bucket{bucket}})
		}
		for _, id := range ids[:5] {
			send(id)
			if time.Sleep(50 * time.Second); !mode.Active() {
				t.Fatalf("over at chunk %v", id)
			}
		}
		send(ids[0])
		if time.Sleep(10 * time.Second); mode.Active() {
			t.Error("a report that brings nothing new has prolonged it")
		}
	})
}
