package freshness

import (
	"context"
	"fmt"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const unknownEpoch = "has seen a master start that this directory does not record"

// checkPosition marks the directory stale if a peer has seen a record that is missing from a
// known epoch. It returns false if the epoch is unknown: then either side may be the stale one.
func (g *Guard) checkPosition(peer string, epoch, index uint64) bool {
	if epoch == 0 || g.abandoned(epoch) {
		return true
	}
	if !g.remembers(epoch) {
		return false
	}
	if end := g.history.end(proto.Epoch(epoch), g.store.Applied()); index > end {
		g.markStale(peer, fmt.Sprintf("has seen log record %d, the copy ends at %d", index, end))
	}
	return true
}

// CheckClient weighs what a client knows. An unknown epoch only disqualifies the client, because
// a stale master opens sessions too: 'distrifs status' needs one.
func (g *Guard) CheckClient(hello *pb.Hello) error {
	refuse := func(detail string) error {
		return proto.E(proto.WrongCluster, "open session", hello.Client, detail)
	}
	switch {
	case g.abandoned(hello.Epoch):
		return refuse("the master has been restored from a backup: mount again")
	case !g.checkPosition("a client", hello.Epoch, hello.LogIndex):
		return refuse("the client " + unknownEpoch +
			": if this is an older copy, start the master with the newest; otherwise mount again")
	case hello.Epoch != 0 && g.StaleReason() != "":
		return refuse(g.StaleReason())
	case g.lost(hello.Epoch, hello.SeenIndex):
		return refuse("the client has read changes that this master lacks" +
			": if this is an older copy, start the master with the newest; otherwise mount again")
	}
	return nil
}

// CheckRestricted precedes CheckClient for a client that is not trusted with the whole cluster. If
// it claims to be ahead of the log, it alone is refused: its word must not stop the master.
func (g *Guard) CheckRestricted(hello *pb.Hello) error {
	if epoch := hello.Epoch; epoch == 0 || g.abandoned(epoch) || !g.remembers(epoch) ||
		hello.LogIndex <= g.history.end(proto.Epoch(epoch), g.store.Applied()) {
		return nil
	}
	return proto.E(proto.WrongCluster, "open session", hello.Client, "the client has seen log records that this master lacks"+
		": if this is an older copy, start the master with the newest; otherwise mount again")
}

// CheckChunkserver weighs what a registering chunkserver knows and waits for the verdict.
func (g *Guard) CheckChunkserver(ctx context.Context, req *pb.RegisterDataNodeRequest) error {
	g.visited.Store(true)
	if req.Cluster != g.store.Config().Cluster.String() {
		g.noteStranger(req)
		return g.Await(ctx) // it knows nothing of this log
	}
	peer := fmt.Sprintf("chunkserver %d", req.Node)
	known := g.checkPosition(peer, req.Position.GetEpoch(), req.Position.GetIndex()) &&
		g.checkPosition(peer, req.Epoch, 0) && g.checkPosition(peer, req.Restored.GetEpoch(), 0)
	switch confirmed := g.IsConfirmed(); {
	case !known && confirmed:
		return proto.E(proto.WrongCluster, "register chunkserver", req.Address,
			"it "+unknownEpoch+": one of the two masters used an older copy")
	case !known:
		g.markStale(peer, unknownEpoch)
	case !confirmed && proto.Epoch(req.Restored.GetEpoch()) >= g.restored:
		// The position may lag behind the replicas: after a power cut, or right after an upgrade.
		for _, id := range req.NewestChunks {
			if chunk := proto.ChunkID(id); g.store.Fate(chunk) == state.NeverIssued {
				g.markStale(peer, fmt.Sprintf("holds chunk %v, which the copy never issued", chunk))
				break
			}
		}
	}
	g.agree(proto.NodeID(req.Node))
	return g.Await(ctx)
}

// EpochToStore is the epoch for a registration reply. A chunkserver that has stored this master's
// epoch is refused by every other copy of the directory, so it keeps its own until confirmation.
func (g *Guard) EpochToStore(req *pb.RegisterDataNodeRequest) uint64 {
	if req.Epoch != 0 && !g.IsConfirmed() {
		return req.Epoch
	}
	return uint64(g.epoch)
}

// Position returns the log position to announce. Chunkservers must not be sent it before
// confirmation, for the reason given at EpochToStore.
func (g *Guard) Position() *pb.LogPosition {
	return &pb.LogPosition{Epoch: uint64(g.epoch), Index: g.store.Applied()}
}
