package chunk

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/semaphore"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A disk that hangs holds up no order that is about another folder, and few copies; what was ordered there is done
// when it goes on.
func TestHangingDiskHoldsFewOrders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		s, _ := spread(t, mem)
		for n := 21; n <= 60; n++ {
			must(t, write(s, testChunk(n), 1, 0, []byte("content"), true))
		}
		s.membership.Store(&membership{testCluster, 7, testCapacity, 3})
		goOn := hang(mem, "/b/")
		peers := fakePeers{func(_ context.Context, _ pipeline.ReadRequest, dst []byte) (int, error) {
			return copy(dst, "copied"), nil
		}}
		a := newAgent(s, agentOptions{log: slog.New(slog.DiscardHandler), forget: func(uuid.UUID) {}, peers: peers})
		now := &session{agent: a, orders: semaphore.NewWeighted(maxOrders), copies: semaphore.NewWeighted(maxCopies)}
		remove := func(id uint64) {
			now.begin(t.Context(), now.orders, &pb.NodeCommand{Id: id, Epoch: 3, Command: &pb.NodeCommand_Delete{Delete: &pb.DeleteChunk{Chunk: id, Version: 1}}})
		}
		here := 0 // to be removed from the other disk
		for id := uint64(1); id <= 60; id++ {
			if s.find(proto.ChunkID(id)).folder.path == "/a" {
				here++
			}
			remove(id)
		}
		const copies = 10 * copySlots
		for id := uint64(100); id < 100+copies; id++ {
			now.begin(t.Context(), now.copies, &pb.NodeCommand{Id: id, Epoch: 3, Command: &pb.NodeCommand_Copy{
				Copy: &pb.CopyChunk{Chunk: id, Version: 1, Sources: []*pb.Replica{{Node: 8, Address: "host:1"}}},
			}})
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		removed, copied := 0, 0
		for _, r := range now.results {
			switch {
			case r.Failure != nil:
				t.Errorf("order %d has failed: %v", r.Id, r.Failure)
			case r.Id >= 100:
				copied++
			default:
				removed++
			}
		}
		if removed != here || here > 60-2*commandSlots || copied != copies-copySlots {
			t.Errorf("while the disk hangs %d replicas were removed and %d copied", removed, copied)
		}
		close(goOn)
		a.under.Wait()
		if left := s.count(); left != copies {
			t.Errorf("%d replicas are there", left)
		}
	})
}

// Of many replicas to be removed by one order, those in other folders go while a disk hangs, and
// one that is newer than the master knows stays.
func TestFreedReplicasGoFolderByFolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		s, _ := spread(t, mem)
		s.membership.Store(&membership{testCluster, 7, testCapacity, 3})
		goOn := hang(mem, "/b/")
		a := newAgent(s, agentOptions{log: slog.New(slog.DiscardHandler), forget: func(uuid.UUID) {}})
		now := &session{agent: a, orders: semaphore.NewWeighted(maxOrders)}
		order := &pb.DeleteFreed{}
		there := 0 // on the disk that hangs
		for id := uint64(1); id <= 20; id++ {
			if s.find(proto.ChunkID(id)).folder.path == "/b" {
				there++
			}
			order.Chunks, order.Versions = append(order.Chunks, id), append(order.Versions, 1)
		}
		order.Versions[0] = 0
		now.begin(t.Context(), now.orders, &pb.NodeCommand{Id: 1, Epoch: 3, Command: &pb.NodeCommand_DeleteFreed{DeleteFreed: order}})
		synctest.Wait()
		if left := s.count(); left < there || left > there+1 || there == 0 || len(now.results) != 0 {
			t.Errorf("while the disk hangs with %d of 20 replicas %d are left, and %d answers given", there, left, len(now.results))
		}
		close(goOn)
		a.under.Wait()
		if left := s.count(); left != 1 || s.find(1) == nil {
			t.Errorf("%d replicas are left", left)
		}
		if told, _ := s.changes.take(100); !slices.Contains(told, 1) {
			t.Errorf("the master will hear of %v", told)
		}
		wantKind(t, "answer", proto.FromFailure(now.results[0].Failure), proto.WrongVersion)
	})
}
