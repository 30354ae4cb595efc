package freshness

import (
	"context"
	"fmt"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A master whose disk is not mounted finds an empty directory and creates a new cluster in it. The
// chunkservers that call its address reveal that, because they belong to another cluster.

const maxForeigners = 1024

// foreigner is a chunkserver of another cluster.
type foreigner struct {
	cluster proto.ClusterID
	node    uint32
}

// awaitForeigners gives running chunkservers time to find a master that has none.
func (g *Guard) awaitForeigners(ctx context.Context) {
	if !g.store.HasChunkservers() {
		select {
		case <-time.After(g.cfg.Wait / 2):
		case <-ctx.Done():
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.introduce()
}

// introduce needs mu.
func (g *Guard) introduce() {
	if !syncx.IsClosed(g.introduced) {
		close(g.introduced)
	}
}

// noteStranger records the call of a chunkserver that is new or foreign.
func (g *Guard) noteStranger(req *pb.RegisterDataNodeRequest) {
	cluster, _ := proto.ParseClusterID(req.Cluster) // the registration refuses an invalid one
	g.mu.Lock()
	defer g.mu.Unlock()
	if cluster != (proto.ClusterID{}) && len(g.foreign) < maxForeigners {
		g.foreign[foreigner{cluster, req.Node}] = true
		g.hasForeigners.Store(true)
	}
	g.introduce()
}

// UnmountedReason is empty unless this cluster stores no data and has no more chunkservers than have
// called from another. One stray chunkserver thus cannot stop a real cluster.
func (g *Guard) UnmountedReason() string {
	if !g.hasForeigners.Load() {
		return ""
	}
	var stats state.Stats
	g.store.Read(func(st *state.State) { stats = st.Stats() })
	g.mu.Lock()
	defer g.mu.Unlock()
	if stats.Chunks > 0 || stats.Nodes > uint64(len(g.foreign)) {
		return ""
	}
	return fmt.Sprintf("%s holds a new cluster without data, but chunkservers of another cluster expect their master here: "+
		"mount the master's disk and restart it, or use 'distrifs restore' if that disk is lost. "+
		"To keep the new cluster, stop those chunkservers and restart the master", g.cfg.Dir)
}

// CheckMounted returns Unavailable while there is an UnmountedReason.
func (g *Guard) CheckMounted(ctx context.Context) error {
	if !syncx.IsClosed(g.introduced) {
		select {
		case <-g.introduced:
		case <-g.stopping:
			return wire.Stopping("")
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if reason := g.UnmountedReason(); reason != "" {
		return proto.E(proto.Unavailable, "", "", reason)
	}
	return nil
}
