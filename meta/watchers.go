package meta

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/meta/internal/watch"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// watcherOf describes the peer of a Watch stream. With credentials, only a chunkserver can pass for
// one, and only for a single one.
func (m *Master) watcherOf(ctx context.Context, req *pb.WatchMastersRequest) watch.Watcher {
	conn := connOf(ctx)
	w := watch.Watcher{Reads: conn.reads.Load, Chunkserver: req.Chunkserver, Who: uint64(req.Node)}
	if peer := conn.entry.Peer; peer != nil {
		w.Chunkserver, w.Who = peer.Role == auth.RoleChunkserver, uint64(peer.ID)
	}
	if w.Chunkserver && req.Cluster == m.cluster.String() {
		w.Restored = proto.Epoch(req.Restored)
	}
	return w
}

// countAudience tells the group who reaches this master, so that a leader that few reach hands over.
func (m *Master) countAudience(ctx context.Context) {
	for {
		changed, next := m.node.Changed(), (<-chan time.Time)(nil)
		if len(m.node.View().Members) > 1 {
			m.node.SetAudience(m.watchers.Sample())
			changed, next = nil, time.After(watch.SampleEvery)
		}
		select {
		case <-changed:
		case <-next:
		case <-ctx.Done():
			return
		}
	}
}
