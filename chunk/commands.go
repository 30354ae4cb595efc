package chunk

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Commands take a slot of the directory they touch. A hung disk therefore blocks only commands for
// its own directory.
const (
	maxOrders    = 4096 // per session, including those that wait for a slot
	maxCopies    = 1024
	commandSlots = 8 // per directory
	copySlots    = 4
	copySlotPoll = 50 * time.Millisecond
)

// begin has an order carried out, and never blocks: one that finds no room is answered with Busy.
func (s *session) begin(ctx context.Context, room *semaphore.Weighted, command *pb.NodeCommand) {
	if !room.TryAcquire(1) {
		s.answer(&pb.CommandResult{Id: command.Id, Failure: proto.ToFailure(proto.E(proto.Busy, "start command", "", "too many commands in progress"))})
		return
	}
	s.running.Add(1)
	s.under.Go(func() {
		defer s.running.Add(-1)
		defer room.Release(1)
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
	result := &pb.CommandResult{Id: command.Id}
	chunk, err := s.do(ctx, command, result)
	if err != nil && ctx.Err() == nil {
		s.log.Warn("command from the master failed", "order", fmt.Sprintf("%T", command.Command), "chunk", chunk, "error", err)
	}
	result.Failure, result.State = proto.ToFailure(err), s.store.replicaState(chunk)
	return result
}

// do carries out one order, unless a later master has given orders already.
func (s *session) do(ctx context.Context, command *pb.NodeCommand, result *pb.CommandResult) (id proto.ChunkID, err error) {
	if query := command.GetQuery(); query != nil { // needs no disk, and is safe under any epoch
		return proto.ChunkID(query.Chunk), nil
	}
	id = subjectOf(command)
	if command.GetCopy() == nil && command.GetEncode() == nil { // these have slots of their own
		done, err := s.store.acquireSlot(ctx, id)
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
		return id, s.setVersion(ctx, id, c.SetVersion)
	case *pb.NodeCommand_Delete:
		return id, s.remove(id, proto.Version(c.Delete.Version), epoch, c.Delete.Reason)
	case *pb.NodeCommand_DeleteFreed:
		if err := s.removeFreed(ctx, c.DeleteFreed, epoch); err != nil || !c.DeleteFreed.Reclaim {
			return id, err
		}
		return id, s.store.reclaim(ctx)
	case *pb.NodeCommand_DeleteQuarantined:
		return id, s.store.deleteQuarantined(ctx)
	case *pb.NodeCommand_Copy:
		return id, s.copy(ctx, id, c.Copy)
	case *pb.NodeCommand_Encode:
		result.Encoded, err = s.encode(ctx, c.Encode)
		result.FailedShard = uint64(failedShard(err))
		return id, err
	case *pb.NodeCommand_Mend:
		return id, s.mend(ctx, id, c.Mend)
	default:
		return 0, proto.E(proto.NotSupported, "execute", fmt.Sprintf("%T", command.Command), "unknown command; upgrade this chunkserver")
	}
}

func (s *session) setVersion(ctx context.Context, id proto.ChunkID, order *pb.SetVersion) (err error) {
	v := proto.Version(order.Version)
	switch {
	case order.Stands && v.OfShard():
		return proto.E(proto.Invalid, "set version", "shard "+id.String(), "an unclean shard must be verified against its checksum or rebuilt")
	case order.Stands:
		err = s.store.LetStand(id, v)
	case order.Unclean:
		return s.store.TakeOn(id, v) // which syncs
	case order.Verify:
		if err = s.store.Verify(ctx, id); err == nil {
			err = s.store.SetVersion(id, v, false)
		}
	default:
		err = s.store.SetVersion(id, v, order.Create)
	}
	if err != nil || !order.Sync {
		return err
	}
	return s.store.Sync(s.store.membership.Load().cluster.ChunkUUID(id), v)
}

// subjectOf is the chunk that an order is about; 0: many, or it is of an unknown kind.
func subjectOf(command *pb.NodeCommand) proto.ChunkID {
	return proto.ChunkID(max(command.GetSetVersion().GetChunk(), command.GetDelete().GetChunk(), command.GetCopy().GetChunk(),
		command.GetMend().GetChunk(), command.GetEncode().GetChunk()))
}

func (s *session) remove(id proto.ChunkID, v proto.Version, epoch proto.Epoch, reason string) error {
	err := s.store.Delete(id, v, epoch)
	if err == nil {
		s.deleted.Add(1)
		s.log.Debug("replica deleted at the master's request", "chunk", id, "version", v, "reason", reason)
		s.forgetChunk(id)
	}
	return err
}

// removeFreed removes many replicas, folder by folder: a disk that hangs holds up its own. The
// error is that of one that failed.
func (s *session) removeFreed(ctx context.Context, order *pb.DeleteFreed, epoch proto.Epoch) error {
	if len(order.Chunks) != len(order.Versions) {
		return proto.E(proto.Malformed, "delete replicas of freed chunks", "", "the numbers of chunks and versions differ")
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
				done, err := s.store.acquireSlot(ctx, id)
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

// acquireSlot waits for a command slot in the directory of a replica, if there is one.
func (s *Store) acquireSlot(ctx context.Context, id proto.ChunkID) (release func(), err error) {
	var f *folder
	if r := s.find(id); r != nil {
		r.mu.RLock()
		f = r.folder
		r.mu.RUnlock()
	}
	if f == nil {
		return func() {}, nil
	}
	if f.orders.Acquire(ctx, 1) != nil {
		return nil, context.Cause(ctx)
	}
	return func() { f.orders.Release(1) }, nil
}

// folderNow returns the directory of a replica, or nil if it has none or is locked.
func (s *Store) folderNow(id proto.ChunkID) *folder {
	r := s.find(id)
	if r == nil || !r.mu.TryRLock() {
		return nil
	}
	defer r.mu.RUnlock()
	return r.folder
}
