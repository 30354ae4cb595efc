package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/transfer"
	"github.com/distrifs/distrifs/internal/background"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/internal/clonetag"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Commands take a slot of the directory they touch. A hung disk therefore blocks only commands for
// its own directory.
const (
	maxCommands = 4096 // per session, including those that wait for a slot
	maxCopies   = 1024
)

// begin starts a command in the background, and never blocks. If too many are in progress, it
// answers Busy.
func (s *session) begin(ctx context.Context, slots *semaphore.Weighted, command *pb.NodeCommand) {
	if !slots.TryAcquire(1) {
		s.answer(&pb.CommandResult{Id: command.Id, Failure: proto.ToFailure(proto.E(proto.Busy, "start command", "", "too many commands in progress"))})
		return
	}
	s.running.Add(1)
	ctx, done := s.prioritize(ctx, command)
	s.background.Go(func() {
		defer done()
		defer s.running.Add(-1)
		defer slots.Release(1)
		s.answer(s.execute(ctx, command))
	})
}

// answer queues a result and asks for a heartbeat at once.
func (s *session) answer(result *pb.CommandResult) {
	s.mu.Lock()
	s.results = append(s.results, result)
	s.mu.Unlock()
	s.changes.Wake()
}

func (s *session) execute(ctx context.Context, command *pb.NodeCommand) *pb.CommandResult {
	result := &pb.CommandResult{Id: command.Id}
	if probe := command.GetProbe(); probe != nil && s.Probe != nil {
		result.Failure = proto.ToFailure(s.probe(ctx, probe))
		return result
	}
	if fence := command.GetConfirmFence(); fence != nil && s.Plane != nil {
		result.Failure = proto.ToFailure(s.confirmFence(ctx, fence, result))
		return result
	}
	if compare := command.GetCompare(); compare != nil && s.Network.TrackWrites != nil { // safe under any epoch
		var err error
		result.Difference, err = s.transfers.Compare(ctx, compare)
		result.Failure = proto.ToFailure(err)
		return result
	}
	if measure := command.GetMeasure(); measure != nil { // likewise
		ctx, cancel := context.WithTimeout(ctx, time.Duration(measure.WaitMs)*time.Millisecond)
		defer cancel()
		result.Space = s.replicas.Measure(ctx, measure.Buckets)
		return result
	}
	if query := command.GetQuery(); query.GetWrites() { // likewise
		result.Failure = proto.ToFailure(s.countWrites(proto.ChunkID(query.Chunk), result))
		return result
	}
	chunk, err := s.dispatch(ctx, command, result)
	unfinished := command.GetBalanceDisks() != nil && proto.KindOf(err) == proto.Busy
	if err != nil && ctx.Err() == nil && !unfinished {
		s.Log.Warn("command from the master failed", "order", fmt.Sprintf("%T", command.Command), "chunk", chunk, "error", err)
	}
	result.Failure, result.State = proto.ToFailure(err), s.replicas.State(chunk)
	return result
}

// countWrites answers a query with the replica's write count.
func (s *session) countWrites(id proto.ChunkID, result *pb.CommandResult) error {
	var v proto.Version
	var writes uint32
	err := s.checkHang(id)
	if err == nil {
		v, writes, err = s.replicas.CountWrites(id)
	}
	state := s.replicas.State(id)
	if result.State = state; state == nil || state.Corrupt {
		return nil
	}
	if state.Writes = writes; err == nil && v != 0 && proto.Version(state.Version) != v {
		return proto.E(proto.Busy, "count the writes of", id.String(), "its version has just changed")
	}
	return err
}

// probe changes nothing, so it is safe under any epoch. The master judges and logs the result.
func (s *session) probe(ctx context.Context, cmd *pb.ProbePeer) error {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(cmd.TimeoutMs)*time.Millisecond)
	defer cancel()
	if err := s.Probe(ctx, pipeline.Hop{Node: proto.NodeID(cmd.Peer.GetNode()), Address: cmd.Peer.GetAddress()}); err != nil {
		return &proto.Error{Kind: proto.Timeout, Op: "probe", Subject: cmd.Peer.GetAddress(), Err: err}
	}
	return nil
}

// dispatch executes one command, unless a master of a later epoch has sent commands already.
func (s *session) dispatch(ctx context.Context, command *pb.NodeCommand, result *pb.CommandResult) (id proto.ChunkID, err error) {
	if query := command.GetQuery(); query != nil { // safe under any epoch
		if command.Background { // others need no disk
			s.replicas.Prepare(ctx, proto.ChunkID(query.Chunk))
		}
		return proto.ChunkID(query.Chunk), nil
	}
	if list := command.GetSync(); list != nil {
		result.Synced, err = s.syncReplicas(list)
		return 0, err
	}
	if query := command.GetCheckFilled(); query != nil {
		result.Filled, err = s.isFilled(query)
		return 0, err
	}
	if query := command.GetFindTails(); query != nil {
		result.Tails, err = s.findTails(query)
		return 0, err
	}
	id = subjectOf(command)
	epoch := proto.Epoch(command.Epoch)
	if c := command.GetCopy(); c != nil && ignoresReplica(c) && s.checkHang(id) != nil {
		if err := s.identity.AcceptEpoch(epoch); err != nil {
			return id, err
		}
		s.replicas.Displace(id, proto.Version(c.Version))
	}
	if err := s.checkHang(id); err != nil {
		return id, err
	}
	// Copies and encodings have slots of their own. Background commands would hold one while they
	// wait for their turn or batch, and the master bounds their number.
	if command.GetCopy() == nil && command.GetEncode() == nil && !command.Background {
		done, err := s.replicas.AcquireSlot(ctx, id)
		if err != nil {
			return id, err
		}
		defer done()
	}
	if err := s.identity.AcceptEpoch(epoch); err != nil {
		return id, err
	}
	switch c := command.Command.(type) {
	case *pb.NodeCommand_SetVersion:
		return id, s.setVersion(ctx, id, c.SetVersion)
	case *pb.NodeCommand_Confirm:
		return id, s.replicas.ConfirmUnverified(id, proto.Version(c.Confirm.Version), c.Confirm.Writes)
	case *pb.NodeCommand_Delete:
		if c.Delete.Agreement == pb.Agreement_AGREEMENT_DIVERGED {
			if err := s.replicas.Preserve(id); err != nil {
				return id, err
			}
		}
		return id, s.remove(id, proto.Version(c.Delete.Version), epoch, c.Delete.Reason)
	case *pb.NodeCommand_DeleteFreed:
		if c.DeleteFreed.Measure {
			defer s.store.Measure()
		}
		if err := s.removeFreed(ctx, c.DeleteFreed, epoch); err != nil || !c.DeleteFreed.Reclaim {
			return id, err
		}
		return id, s.store.Reclaim(ctx)
	case *pb.NodeCommand_DeleteQuarantined:
		return id, errors.Join(s.store.DeleteQuarantined(ctx), s.Backups.Purge())
	case *pb.NodeCommand_StoreBackup:
		return id, s.Backups.Store(ctx, c.StoreBackup)
	case *pb.NodeCommand_SyncRevocations:
		return id, s.Backups.SyncRevocations()
	case *pb.NodeCommand_BalanceDisks:
		return id, s.store.BalanceDisks(ctx, c.BalanceDisks.Rate)
	case *pb.NodeCommand_DrainDisk:
		return id, s.store.DecommissionDisk(ctx, c.DrainDisk.Path, c.DrainDisk.On)
	case *pb.NodeCommand_ListDisk:
		result.Listed, err = s.store.ListDisk(c.ListDisk.Path, proto.ChunkID(c.ListDisk.After))
		return id, err
	case *pb.NodeCommand_Copy:
		return id, s.copy(ctx, id, c.Copy)
	case *pb.NodeCommand_Encode:
		result.Encoded, err = s.transfers.Encode(ctx, c.Encode)
		result.FailedShard = uint64(transfer.FailedShard(err))
		return id, err
	case *pb.NodeCommand_Mend:
		return id, s.transfers.Repair(ctx, id, c.Mend)
	case *pb.NodeCommand_Reserve:
		blocks, err := decodeBlocks(c.Reserve.Blocks)
		if err == nil {
			err = s.store.Reserve(id, proto.Version(c.Reserve.Version), blocks, c.Reserve.Create, !c.Reserve.Unsynced)
		}
		return id, err
	case *pb.NodeCommand_Trim:
		return id, s.store.Trim(id, proto.Version(c.Trim.Version), c.Trim.Length)
	case *pb.NodeCommand_Release:
		blocks, err := decodeBlocks(c.Release.Blocks)
		if err == nil {
			blocks, err = s.store.Release(id, blocks)
		}
		if err == nil {
			result.Reserved = blocks.Encode(nil)
		}
		return id, err
	default:
		return 0, proto.E(proto.NotSupported, "execute", fmt.Sprintf("%T", command.Command), "unknown command; upgrade this chunkserver")
	}
}

// ignoresReplica reports whether a copy neither needs the present replica nor has to preserve it.
func ignoresReplica(c *pb.CopyChunk) bool {
	return c.Rebuild || !c.Salvage && c.Agreement < pb.Agreement_AGREEMENT_DIVERGED
}

// checkHang refuses a command for a replica on a hung disk. Such commands would pile up until the
// session has no room for those of other disks.
func (s *session) checkHang(id proto.ChunkID) error {
	if vol := s.replicas.VolumeOf(id); vol != nil {
		return vol.CheckHang()
	}
	return nil
}

func (s *session) setVersion(ctx context.Context, id proto.ChunkID, cmd *pb.SetVersion) (err error) {
	v := proto.Version(cmd.Version)
	switch {
	case cmd.Stands && v.OfShard():
		return proto.E(proto.Invalid, "set version", "shard "+id.String(), "an unclean shard must be verified against its checksum or rebuilt")
	case cmd.Stands:
		if cmd.GrowingFrom > 0 {
			err = s.replicas.DropUnproven(id, v, cmd.GrowingFrom)
		}
		if err == nil {
			err = s.store.MakeAuthoritative(id, v)
		}
	case cmd.Unclean:
		return s.store.AdoptUnclean(id, v) // which syncs
	case cmd.Verify:
		if vol := s.replicas.VolumeOf(id); vol != nil && cmd.Sync { // the master is about to raise the version
			if err := vol.TryWrite(); err != nil {
				return err
			}
		}
		if err = s.store.Verify(ctx, id); err == nil {
			err = s.store.SetVersion(id, v, false)
		}
	case background.Is(ctx) && !cmd.Create:
		err = s.replicas.SetVersionInBatch(ctx, id, v)
	default:
		err = s.store.SetVersion(id, v, cmd.Create)
	}
	if err == nil && cmd.Tag != nil {
		err = s.replicas.SetTag(id, v, clonetag.FromWire(cmd.Tag))
	}
	if err != nil || !cmd.Sync {
		return err
	}
	return s.store.Sync(s.identity.ChunkUUID(id), v)
}

// subjectOf returns the chunk that a command concerns, or 0 if there are many or the command is
// unknown.
func subjectOf(command *pb.NodeCommand) proto.ChunkID {
	return proto.ChunkID(max(command.GetSetVersion().GetChunk(), command.GetDelete().GetChunk(), command.GetCopy().GetChunk(),
		command.GetMend().GetChunk(), command.GetEncode().GetChunk(), command.GetReserve().GetChunk(), command.GetRelease().GetChunk(),
		command.GetTrim().GetChunk(), command.GetQuery().GetChunk(), command.GetCompare().GetChunk(), command.GetConfirm().GetChunk()))
}

func decodeBlocks(encoded []byte) (blockset.Set, error) {
	blocks, ok := blockset.Decode(encoded)
	if !ok {
		return nil, proto.E(proto.Malformed, "decode", "a set of blocks", "")
	}
	return blocks, nil
}

func (s *session) remove(id proto.ChunkID, v proto.Version, epoch proto.Epoch, reason string) error {
	err := s.store.Delete(id, v, epoch)
	if err == nil {
		s.deleted.Add(1)
		s.Log.Debug("replica deleted at the master's request", "chunk", id, "version", v, "reason", reason)
		s.forgetChunk(id)
	}
	return err
}

// removeFreed deletes many replicas, with one goroutine per volume so that a hung disk delays only
// its own. It returns the error of one deletion that failed.
func (s *session) removeFreed(ctx context.Context, cmd *pb.DeleteFreed, epoch proto.Epoch) error {
	if len(cmd.Chunks) != len(cmd.Versions) {
		return proto.E(proto.Malformed, "delete replicas of freed chunks", "", "the numbers of chunks and versions differ")
	}
	inVolume := map[*replica.Volume][]int{} // indices of chunks
	for i, id := range cmd.Chunks {
		vol := s.replicas.VolumeOf(proto.ChunkID(id))
		inVolume[vol] = append(inVolume[vol], i)
	}
	var group errgroup.Group
	for _, list := range inVolume {
		group.Go(func() (failed error) {
			for _, i := range list {
				id := proto.ChunkID(cmd.Chunks[i])
				done, err := s.replicas.AcquireSlot(ctx, id)
				if err != nil {
					return err
				}
				if from, lost := cmd.Lost[cmd.Chunks[i]]; !lost {
					err = s.remove(id, proto.Version(cmd.Versions[i]), epoch, "freed")
				} else if err = s.store.SetAside(id, proto.Version(cmd.Versions[i]), epoch, from); err == nil {
					s.forgetChunk(id)
				}
				if err != nil {
					failed = err
				}
				// Also if there was none: a late result may have told the master of a deleted replica.
				s.changes.Note(id, false)
				done()
			}
			return failed
		})
	}
	return group.Wait()
}

func (s *session) forgetChunk(id proto.ChunkID) {
	s.Forget(s.identity.ChunkUUID(id))
}

func (s *session) copy(ctx context.Context, id proto.ChunkID, cmd *pb.CopyChunk) error {
	copied, err := s.transfers.Copy(replica.WithTag(ctx, clonetag.FromWire(cmd.Tag)), id, cmd)
	if err != nil {
		return err
	}
	if copied {
		s.copied.Add(1)
	}
	s.forgetChunk(id)
	return nil
}
