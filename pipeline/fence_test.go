package pipeline

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/auth/authtest"
	"github.com/distrifs/distrifs/proto"
)

func (c *cluster) fencedWrite(fence proto.Fence, data string) *WriteRequest {
	w := &WriteRequest{Chunk: testChunk(1), Version: 1, Data: []byte(data), Create: true, Chain: c.chain(), Fence: fence}
	if c.ca != nil {
		access := auth.ChunkAccess{Chunk: w.Chunk, Version: 1, Right: proto.RightWrite, Head: w.Chain[0].Node, Fence: fence}
		for _, hop := range w.Chain[1:] {
			access.Hops = auth.AppendHop(access.Hops, hop.Node, hop.Address)
		}
		w.Token = c.ca.Token(c.source, access)
	}
	return w
}

func (c *cluster) wantEverywhere(t *testing.T, want string) {
	t.Helper()
	for _, m := range c.members {
		if got := string(m.store.content(testChunk(1))); got != want {
			t.Errorf("node %d has %q, want %q", m.hop.Node, got, want)
		}
	}
}

func TestFenceRefusesOlderLocations(t *testing.T) {
	for name, options := range map[string]clusterOptions{"open": {}, "secure": {ca: authtest.NewCA(t)}} {
		t.Run(name, func(t *testing.T) {
			c, ctx := newCluster(t, 3, options), testContext(t)
			if err := c.client.Write(ctx, c.fencedWrite(0, "old")); err != nil {
				t.Fatal(err)
			}
			for _, m := range c.members {
				m.server.SetFence(7, 7)
			}
			zero := c.fencedWrite(6, "")
			zero.Data, zero.Zero = nil, 3
			for _, w := range []*WriteRequest{c.fencedWrite(0, "bad"), c.fencedWrite(6, "bad"), zero} {
				if err := c.client.Write(ctx, w); proto.KindOf(err) != proto.TokenRefused {
					t.Errorf("a write with fence %d: %v", w.Fence, err)
				}
			}
			c.wantEverywhere(t, "old")
			if err := c.client.Sync(ctx, zero.Chunk, 1, zero.Chain, zero.Token, zero.Fence); err != nil {
				t.Errorf("a sync with an old location: %v", err)
			}
			if err := c.client.Write(ctx, c.fencedWrite(7, "new")); err != nil {
				t.Fatal(err)
			}
			c.wantEverywhere(t, "new")
		})
	}
}

func TestClientCannotRaiseItsOwnFence(t *testing.T) {
	c, ctx := newCluster(t, 2, clusterOptions{ca: authtest.NewCA(t)}), testContext(t)
	c.members[0].server.SetFence(7, 0)
	for _, issued := range []proto.Fence{0, 6} {
		w := c.fencedWrite(issued, "bad")
		if w.Fence = 7; proto.KindOf(c.client.Write(ctx, w)) != proto.TokenRefused {
			t.Errorf("a token for fence %d was not refused at 7", issued)
		}
	}
	w := c.fencedWrite(6, "")
	var call *call
	h := header{kind: kindZero, flags: flagCreate | flagForwarded, chunk: w.Chunk, version: 1, length: 3}
	err := c.client.startChain(ctx, &h, w, nil, &call)
	if err == nil {
		_, err = call.await(ctx)
	}
	if proto.KindOf(err) != proto.TokenRefused {
		t.Errorf("a client's write that claims to be forwarded: %v", err)
	}
	c.wantEverywhere(t, "")
}

// A write that the head has admitted ends on all replicas, even if they have raised the limit for
// clients meanwhile.
func TestFenceWaitsForAdmittedWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, clusterOptions{pipes: true})
		head, release, done := c.members[0].server, make(chan struct{}), make(chan error, 1)
		for _, m := range c.members[1:] {
			m.server.SetFence(7, 0)
		}
		c.members[2].store.set(func(s *memStore) {
			s.onWrite = func(uuid.UUID, uint64, int) error { <-release; return nil }
		})
		c.client.StartWrite(c.fencedWrite(6, "late"), func(err error) { done <- err })
		synctest.Wait()
		head.SetFence(7, 0)
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		if got := head.AwaitFence(ended, 7); !slices.Equal(got, []PendingWrite{{testChunk(1), 1}}) {
			t.Errorf("pending while the tail is busy: %v", got)
		}
		go close(release)
		if got := head.AwaitFence(t.Context(), 7); got != nil {
			t.Errorf("pending after the wait: %v", got)
		}
		c.wantEverywhere(t, "late")
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestFenceStopsAHeadThatMissedIt(t *testing.T) {
	c, ctx := newCluster(t, 3, clusterOptions{}), testContext(t)
	if err := c.client.Write(ctx, c.fencedWrite(6, "old")); err != nil {
		t.Fatal(err)
	}
	head := c.members[0].server
	for _, m := range c.members[1:] {
		m.server.SetFence(7, 7)
	}
	if err := c.client.Write(ctx, c.fencedWrite(6, "bad")); proto.KindOf(err) != proto.WrongVersion {
		t.Errorf("got %v, want a call for a new version", err)
	}
	for _, m := range c.members[1:] {
		if got := string(m.store.content(testChunk(1))); got != "old" {
			t.Errorf("node %d has %q", m.hop.Node, got)
		}
	}
	if _, err := c.client.Read(ctx, ReadRequest{Chunk: testChunk(1), Version: 1, From: c.members[0].hop}, make([]byte, 3)); err == nil {
		t.Error("the head serves the write that the others refused")
	}
	if got := head.AwaitFence(ctx, 7); len(got) != 1 {
		t.Errorf("the head reports %v as pending", got)
	}
}
