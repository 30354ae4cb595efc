package storetest

import (
	"fmt"
	"testing"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/wal"
	"github.com/distrifs/distrifs/proto"
)

// Dir is the store's directory on its disk.
const Dir = "/master"

// Open opens whatever store is on fs and closes it when the test ends.
func Open(t testing.TB, fs disk.FS) *store.Store {
	t.Helper()
	s, err := store.Open(wal.Options{FS: fs, Dir: Dir})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

// New returns a new cluster in its first epoch, at the highest feature level, with the default
// chunk size, 3 replicas and a minimum of 2.
func New(t testing.TB) *store.Store {
	t.Helper()
	return NewWith(t, 3, 2)
}

// NewWith is New with other replica counts.
func NewWith(t testing.TB, replicas, minReplicas uint32) *store.Store {
	t.Helper()
	s := Open(t, disk.NewMem())
	Apply(t, s, &state.Init{
		Cluster: proto.ClusterID{1}, Seed: 1, ChunkSize: proto.DefaultChunkSize,
		Replicas: replicas, MinReplicas: minReplicas,
	})
	Apply(t, s, &state.RaiseFeatureLevel{Level: proto.SupportedLevels().Max})
	Apply(t, s, &state.BeginEpoch{Epoch: proto.Epoch(0).Next(1)})
	return s
}

// Apply proposes a command that must succeed.
func Apply(t testing.TB, s *store.Store, c state.Command) state.Result {
	t.Helper()
	r, err := s.Propose(c)
	if err != nil {
		t.Fatalf("%T: %v", c, err)
	}
	return r
}

// AddNodes logs n chunkservers, each on its own loopback address.
func AddNodes(t testing.TB, s *store.Store, n int) (ids []proto.NodeID) {
	t.Helper()
	for i := range n {
		register := &state.RegisterNode{Instance: uuid.New(), Address: fmt.Sprintf("127.0.0.%d:9421", i+1)}
		ids = append(ids, Apply(t, s, register).Node)
	}
	return ids
}

// AddFile creates a regular file in the root directory. If a chain is given, chunk 0 is assigned
// to it and returned in Result.Chunks.
func AddFile(t testing.TB, s *store.Store, name string, chain ...proto.NodeID) state.Result {
	t.Helper()
	return Apply(t, s, &state.Make{Parent: proto.RootInode, Name: []byte(name), Mode: 0o644, Chain: chain})
}
