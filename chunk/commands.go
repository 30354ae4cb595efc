package chunk

import (
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Orders under way in a session, those that wait for their turn included.
const (
	maxOrders = 4096
	maxCopies = 1024
)

// begin has an order carried out, and never blocks: one that finds no room is answered with Busy.
func (s *session) begin(ctx context.Context, room turns, command *pb.NodeCommand) {
	done, ok := room.try()
	if !ok {
		s.answer(&pb.CommandResult{Id: command.Id, Failure: proto.ToFailure(proto.E(proto.Busy, "begin order", "", "too many are under way"))})
		return
	}
	s.under.Go(func() {
		defer done()
		s.answer(s.carryOut(ctx, command))
	})
}

// answer has a result sent with a heartbeat at once.
func (s *session) answer(result *pb.CommandResult) {
	s.mu.Lock()
	s.results = append(s.results, result)
	s.mu.Unlock()
	s.store.changes.kick()
}

func (s *session) carryOut(ctx context.Context, command *pb.NodeCommand) *pb.CommandResult {
	chunk, err := s.do(ctx, command)
	if err != nil && ctx.Err() == nil {
		s.log.Warn("order of the master failed", "order", fmt.Sprintf("%T", command.Command), "chunk", chunk, "error", err)
	}
	return &pb.CommandResult{Id: command.Id, Failure: proto.ToFailure(err), State: s.store.replicaState(chunk)}
}

// do carries out one order, unless a later master has given orders already.
func (s *session) do(ctx context.Context, command *pb.NodeCommand) (id proto.ChunkID, err error) {
	id = subjectOf(command)
	if command.GetCopy() == nil { // a copy takes its turn when it knows where to
		done, err := s.store.takeTurn(ctx, id)
		if err != nil {
			return id, err
		}
		defer done()
	}
	epoch := proto.Epoch(command.Epoch)
	if err := s.store.obey(epoch); err != nil {
		return id, err
	}
	switch c := command.Command.(type) {
	case *pb.NodeCommand_SetVersion:
		switch v := proto.Version(c.SetVersion.Version); {
		case c.SetVersion.Stands:
			return id, s.store.LetStand(id, v)
		case c.SetVersion.Unclean:
			return id, s.store.TakeOn(id, v)
		case c.SetVersion.Verify:
			if err := s.store.Verify(ctx, id); err != nil {
				return id, err
			}
			return id, s.store.SetVersion(id, v, false)
		default:
			return id, s.store.SetVersion(id, v, c.SetVersion.Create)
		}
	case *pb.NodeCommand_Delete:
		return id, s.remove(id, proto.Version(c.Delete.Version), epoch, c.Delete.Reason)
	case *pb.NodeCommand_DeleteFreed:
		if err := s.removeFreed(ctx, c.DeleteFreed, epoch); err != nil || !c.DeleteFreed.Reclaim {
			return id, err
		}
		return id, s.store.reclaim(ctx)
	case *pb.NodeCommand_Copy:
		return id, s.copy(ctx, id, c.Copy)
	case *pb.NodeCommand_Mend:
		return id, s.mend(ctx, id, c.Mend)
	default:
		return 0, proto.E(proto.NotSupported, "obey", fmt.Sprintf("%T", command.Command), "this chunkserver does not know the order: update it")
	}
}

// subjectOf is the chunk that an order is about; 0: many, or it is of an unknown kind.
func subjectOf(command *pb.NodeCommand) proto.ChunkID {
	return proto.ChunkID(max(command.GetSetVersion().GetChunk(), command.GetDelete().GetChunk(), command.GetCopy().GetChunk(), command.GetMend().GetChunk()))
}

func (s *session) remove(id proto.ChunkID, v proto.Version, epoch proto.Epoch, reason string) error {
	err := s.store.Delete(id, v, epoch)
	if err == nil {
		s.deleted.Add(1)
		s.log.Debug("replica deleted by order of the master", "chunk", id, "version", v, "reason", reason)
		s.forgetChunk(id)
	}
	return err
}

// removeFreed removes many replicas, folder by folder: a disk that hangs holds up its own. The
// error is that of one that failed.
func (s *session) removeFreed(ctx context.Context, order *pb.DeleteFreed, epoch proto.Epoch) error {
	if len(order.Chunks) != len(order.Versions) {
		return proto.E(proto.Malformed, "delete replicas of freed chunks", "", "the order has not got a version for each")
	}
	inFolder := map[*folder][]int{} // indices of chunks
	for i, id := range order.Chunks {
		f := s.store.folderNow(proto.ChunkID(id))
		inFolder[f] = append(inFolder[f], i)
	}
	var group errgroup.Group
	for _, list := range inFolder {
		group.Go(func() (failed error) {
			for _, i := range list {
				id := proto.ChunkID(order.Chunks[i])
				done, err := s.store.takeTurn(ctx, id)
				if err != nil {
					return err
				}
				if err := s.remove(id, proto.Version(order.Versions[i]), epoch, "freed"); err != nil {
					failed = err
					s.store.changes.note(id, false) // the master hears what the replica is like
				}
				done()
			}
			return failed
		})
	}
	return group.Wait()
}

func (s *session) forgetChunk(id proto.ChunkID) {
	s.forget(s.store.membership.Load().cluster.ChunkUUID(id))
}
