package agent

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/semaphore"
	protobuf "google.golang.org/protobuf/proto"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/transfer"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A hung disk delays no command for another directory, and only a few copies. Its own commands
// complete when it responds again.
func TestHangingDiskHoldsFewOrders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		s, _ := Spread(t, mem)
		for n := 21; n <= 60; n++ {
			Must(t, Write(s, Chunk(n), 1, 0, []byte("content"), true))
		}
		Must(t, s.Identity().AcceptEpoch(3))
		goOn := Hang(mem, "/b/")
		peers := FakePeers{OnRead: func(_ context.Context, _ pipeline.ReadRequest, dst []byte) (int, error) {
			return copy(dst, "copied"), nil
		}}
		a := New(s, Options{Log: slog.New(slog.DiscardHandler), Forget: func(uuid.UUID) {}, Network: transfer.Network{Peers: peers}})
		now := &session{agent: a, commands: semaphore.NewWeighted(maxCommands), copies: semaphore.NewWeighted(maxCopies)}
		remove := func(id uint64) {
			now.begin(t.Context(), now.commands, &pb.NodeCommand{Id: id, Epoch: 3, Command: &pb.NodeCommand_Delete{Delete: &pb.DeleteChunk{Chunk: id, Version: 1}}})
		}
		here := 0 // to be removed from the other disk
		for id := uint64(1); id <= 60; id++ {
			if VolumeOf(s, proto.ChunkID(id)).Path() == "/a" {
				here++
			}
			remove(id)
		}
		const copies = 10 * datadir.CopySlots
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
		if removed != here || here > 60-2*datadir.CommandSlots || copied != copies-datadir.CopySlots {
			t.Errorf("while the disk hangs %d replicas were removed and %d copied", removed, copied)
		}
		close(goOn)
		a.background.Wait()
		if left := s.Replicas().Count(); left != copies {
			t.Errorf("%d replicas are there", left)
		}
	})
}

// When one command deletes many replicas, those in other directories are deleted while a disk
// hangs, and one that is newer than the master knows stays.
func TestFreedReplicasGoFolderByFolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		s, _ := Spread(t, mem)
		Must(t, s.Identity().AcceptEpoch(3))
		goOn := Hang(mem, "/b/")
		a := New(s, Options{Log: slog.New(slog.DiscardHandler), Forget: func(uuid.UUID) {}})
		now := &session{agent: a, commands: semaphore.NewWeighted(maxCommands)}
		cmd := &pb.DeleteFreed{}
		there := 0 // on the disk that hangs
		for id := uint64(1); id <= 20; id++ {
			if VolumeOf(s, proto.ChunkID(id)).Path() == "/b" {
				there++
			}
			cmd.Chunks, cmd.Versions = append(cmd.Chunks, id), append(cmd.Versions, 1)
		}
		cmd.Versions[0] = 0
		const absent = 999 // the master must hear that it is gone
		cmd.Chunks, cmd.Versions = append(cmd.Chunks, absent), append(cmd.Versions, 1)
		now.begin(t.Context(), now.commands, &pb.NodeCommand{Id: 1, Epoch: 3, Command: &pb.NodeCommand_DeleteFreed{DeleteFreed: cmd}})
		synctest.Wait()
		if left := s.Replicas().Count(); left < there || left > there+1 || there == 0 || len(now.results) != 0 {
			t.Errorf("while the disk hangs with %d of 20 replicas %d are left, and %d answers given", there, left, len(now.results))
		}
		close(goOn)
		a.background.Wait()
		if left := s.Replicas().Count(); left != 1 || s.Replicas().Find(1) == nil {
			t.Errorf("%d replicas are left", left)
		}
		if told, _ := s.Replicas().Changes().Take(100); !slices.Contains(told, 1) || !slices.Contains(told, absent) {
			t.Errorf("the master will hear of %v", told)
		}
		WantKind(t, "answer", proto.FromFailure(now.results[0].Failure), proto.WrongVersion)
	})
}

// FuzzCommand: the chunkserver answers any commands in any order.
func FuzzCommand(f *testing.F) {
	seed := func(commands ...*pb.NodeCommand) {
		var all []byte
		for _, c := range commands {
			raw, err := protobuf.Marshal(c)
			Must(f, err)
			all = append(append(all, byte(len(raw))), raw...)
		}
		f.Add(all)
	}
	set := &pb.NodeCommand{Epoch: 1, Command: &pb.NodeCommand_SetVersion{SetVersion: &pb.SetVersion{Chunk: 1, Version: 4, Create: true}}}
	authoritative := &pb.NodeCommand{Epoch: 1, Command: &pb.NodeCommand_SetVersion{SetVersion: &pb.SetVersion{Chunk: 1, Version: 4, Stands: true}}}
	fetch := &pb.NodeCommand{Epoch: 1, Command: &pb.NodeCommand_Copy{Copy: &pb.CopyChunk{Chunk: 2, Version: 3, Sources: []*pb.Replica{{Node: 2, Address: "a:1"}}, Rate: 1 << 40}}}
	clone := &pb.NodeCommand{Epoch: 1, Command: &pb.NodeCommand_Copy{Copy: &pb.CopyChunk{Chunk: 3, Version: 3, OfChunk: 1, OfVersion: 3, Sources: []*pb.Replica{{Node: 1}}, Afresh: true}}}
	remove := &pb.NodeCommand{Epoch: 2, Command: &pb.NodeCommand_Delete{Delete: &pb.DeleteChunk{Chunk: 1, Version: 9}}}
	freed := &pb.NodeCommand{Epoch: 2, Command: &pb.NodeCommand_DeleteFreed{DeleteFreed: &pb.DeleteFreed{Chunks: []uint64{1, 7}, Versions: []uint64{9, 9}}}}
	seed(set, authoritative, fetch, clone, remove, set)
	seed(set, freed, set)
	seed(fetch, remove, clone)
	seed(&pb.NodeCommand{Epoch: 1})
	f.Fuzz(func(t *testing.T, raw []byte) {
		mem := disk.NewMem()
		st := OpenJoined(t, DirOptions(mem, "/data"))
		Must(t, Write(st, Chunk(1), 3, 0, []byte("content"), true))
		s := &session{agent: New(st, Options{Log: slog.New(slog.DiscardHandler), Forget: func(uuid.UUID) {}, Network: transfer.Network{Peers: FakePeers{
			OnRead: func(_ context.Context, r pipeline.ReadRequest, dst []byte) (int, error) {
				return min(len(dst), 100), nil
			},
		}}})}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for commands := 0; len(raw) > 0 && commands < 20; commands++ {
			n := min(int(raw[0]), len(raw)-1)
			var command pb.NodeCommand
			if protobuf.Unmarshal(raw[1:1+n], &command) == nil {
				if c := command.GetCopy(); c != nil {
					c.Rate = 0 // a rate limit would stall the fuzzer
				}
				if result := s.execute(ctx, &command); result == nil {
					t.Fatal("no answer")
				}
			}
			raw = raw[1+n:]
		}
		for _, r := range st.Replicas().BucketStates(0, 1) {
			if r.Chunk == 1 && !r.Corrupt {
				got, err := Read(t, st, Chunk(1), proto.Version(r.Version), 0, 10)
				if err == nil && r.Version == 3 && string(got) != "content" {
					t.Fatalf("version 3 is %q", got)
				}
			}
		}
		Must(t, st.Close())
	})
}
