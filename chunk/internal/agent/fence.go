package agent

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The write fence is not stored: a chunkserver serves only under a lease, and every message that
// renews the lease states the fence. A registration replaces it, because a restored master may have
// a lower one. Within a session it only rises, because the master's messages may overtake each other.

// Fencer is the data plane's part in the write fence.
type Fencer interface {
	SetFence(clients, forwarded proto.Fence)
	AwaitFence(context.Context, proto.Fence) []pipeline.PendingWrite
}

// fenceLimits belongs to the goroutine that registers, and then to the one that receives commands.
type fenceLimits struct{ clients, forwarded proto.Fence }

func (a *agent) setFence(clients, forwarded proto.Fence) {
	if a.fence = (fenceLimits{clients, forwarded}); a.Plane != nil {
		a.Plane.SetFence(clients, forwarded)
	}
}

func (a *agent) raiseFence(to *pb.WriteFence) {
	a.setFence(max(a.fence.clients, proto.Fence(to.GetClients())), max(a.fence.forwarded, proto.Fence(to.GetForwarded())))
}

// confirmFence runs after the limits have been raised, which needs no command slot.
func (s *session) confirmFence(ctx context.Context, cmd *pb.ConfirmFence, result *pb.CommandResult) error {
	if cmd.Sync {
		return s.store.SyncWritten()
	}
	ctx, cancel := context.WithTimeout(ctx, time.Duration(cmd.WaitMs)*time.Millisecond)
	defer cancel()
	for _, w := range s.Plane.AwaitFence(ctx, proto.Fence(cmd.Fence.GetClients())) {
		if id, err := s.identity.ChunkID("write", w.Chunk); err == nil { // else the write will fail
			result.Pending = append(result.Pending, &pb.ReplicaState{Chunk: uint64(id), Version: uint64(w.Version)})
		}
	}
	return nil
}
