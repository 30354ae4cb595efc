package freshness

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const wait = time.Second

// cluster is a store with three chunkservers, on which tests begin terms.
type cluster struct {
	t     *testing.T
	store *store.Store
	cfg   Config
}

func withCluster(t *testing.T, test func(c *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t, storetest.New(t), Config{FS: disk.NewMem(), Dir: "/", Logger: slog.New(slog.DiscardHandler), Wait: wait}}
		storetest.AddNodes(t, c.store, 3)
		test(c)
	})
}

func (c *cluster) begin() *Guard {
	tasks := syncx.NewGroup()
	c.t.Cleanup(tasks.Stop)
	g, err := Begin(c.store, tasks, c.cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	return g
}

func (c *cluster) registration(node uint32, seen *pb.LogPosition) *pb.RegisterDataNodeRequest {
	return &pb.RegisterDataNodeRequest{Cluster: c.store.Config().Cluster.String(), Node: node, Epoch: seen.Epoch, Position: seen}
}

func TestOnlyAMajorityConfirms(t *testing.T) {
	withCluster(t, func(c *cluster) {
		seen := c.begin().Position()
		g, began := c.begin(), time.Now()
		first := c.registration(1, seen)
		if err := g.CheckChunkserver(c.t.Context(), first); err != nil || time.Since(began) != wait {
			t.Errorf("registration took %v: %v", time.Since(began), err)
		}
		if g.IsConfirmed() || g.EpochToStore(first) != seen.Epoch {
			t.Error("one of three chunkservers confirmed the directory")
		}
		if err := g.CheckChunkserver(c.t.Context(), c.registration(2, seen)); err != nil || !g.IsConfirmed() {
			t.Errorf("two of three did not confirm it: %v", err)
		}
	})
}

func TestNewerPositionMakesTheDirectoryStaleUntilRestored(t *testing.T) {
	withCluster(t, func(c *cluster) {
		seen := c.begin().Position()
		seen.Index++ // the index that the next epoch's first record will reuse
		g := c.begin()
		if err := g.CheckChunkserver(c.t.Context(), c.registration(1, seen)); proto.KindOf(err) != proto.Unavailable || g.StaleReason() == "" {
			t.Fatalf("a newer position was accepted: %v", err)
		}

		epoch := c.store.Config().Epoch.Skip(1000, 1)
		storetest.Apply(t, c.store, &state.BeginEpoch{Epoch: epoch})
		storetest.Apply(t, c.store, &state.Restore{Epoch: epoch, Pending: true})
		g = c.begin()
		if err := g.CheckChunkserver(c.t.Context(), c.registration(1, seen)); err != nil {
			t.Errorf("a chunkserver of the lost directory: %v", err)
		}
		if err := g.CheckClient(&pb.Hello{Epoch: seen.Epoch}); proto.KindOf(err) != proto.WrongCluster {
			t.Errorf("a client of the lost directory: %v", err)
		}
		later := c.registration(2, seen)
		later.Restored = &pb.RestoreMark{Epoch: uint64(epoch.Skip(2000, 1))}
		if err := g.CheckChunkserver(c.t.Context(), later); err == nil || g.StaleReason() == "" {
			t.Errorf("a later restore did not make this one stale: %v", err)
		}
	})
}

func TestClientsHearOnlyOfTheirOwnChanges(t *testing.T) {
	withCluster(t, func(c *cluster) {
		g := c.begin()
		own, _ := g.Subscribe(1)
		other, _ := g.Subscribe(2)
		all, _ := g.Subscribe(AllChanges)
		g.Applied(&state.SetAttr{Header: state.Header{Origin: state.Origin{Session: 1}}}, &state.Result{})
		time.Sleep(time.Second)
		if len(own) != 1 || len(all) != 1 || len(other) != 0 {
			t.Errorf("own %d, chunkserver %d, other %d", len(own), len(all), len(other))
		}
	})
}

func TestForeignChunkserversStopOnlyASmallerEmptyCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t, storetest.New(t), Config{FS: disk.NewMem(), Dir: "/", Logger: slog.New(slog.DiscardHandler), Wait: wait}}
		g := c.begin()
		go func() { // later than the first client
			time.Sleep(wait / 4)
			g.noteStranger(&pb.RegisterDataNodeRequest{Cluster: proto.ClusterID{9}.String(), Node: 1})
		}()
		if err := g.CheckMounted(t.Context()); proto.KindOf(err) != proto.Unavailable {
			t.Errorf("with no chunkserver of its own: %v", err)
		}
		storetest.AddNodes(t, c.store, 2)
		if err := g.CheckMounted(t.Context()); err != nil {
			t.Errorf("with two of its own: %v", err)
		}
	})
}
