package pipeline

import (
	"bytes"
	"context"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/auth/authtest"
	"github.com/distrifs/distrifs/proto"
)

func (c *cluster) token(right proto.ChunkRight, chunk int, chain []Hop) proto.ChunkToken {
	if c.ca == nil {
		return proto.ChunkToken{}
	}
	access := auth.ChunkAccess{Chunk: testChunk(chunk), Version: 1, Right: right, Head: chain[0].Node}
	for _, hop := range chain[1:] {
		access.Hops = auth.AppendHop(access.Hops, hop.Node, hop.Address)
	}
	return c.ca.Token(c.source, access)
}

func TestSecureChainCarriesFramesOfAnySize(t *testing.T) {
	for name, options := range map[string]clusterOptions{"tcp": {}, "pipes": {pipes: true}, "unix": {near: true}} {
		t.Run(name, func(t *testing.T) {
			options.ca = authtest.NewCA(t)
			c, ctx := newCluster(t, 3, options), testContext(t)
			want := make([]byte, 4<<20)
			rand.NewChaCha8([32]byte{}).Read(want)
			token, end := c.token(proto.RightWrite, 1, c.chain()), 0
			var all sync.WaitGroup
			for _, size := range []int{1, 4096, recordSize/2 - 200, recordSize - 1, recordSize, recordSize + 1, 7,
				sealRecords*recordSize - 1, sealRecords * recordSize, sealRecords*recordSize + 1, MaxPayload, 100, MaxPayload - 1} {
				buffer := GetBuffer(size)
				copy(buffer.Bytes, want[end:])
				all.Add(1)
				c.client.StartWrite(&WriteRequest{
					Chunk: testChunk(1), Version: 1, Offset: uint64(end), Data: buffer.Bytes, Create: true, Chain: c.chain(), Token: token,
				}, func(err error) {
					if err != nil {
						t.Errorf("write of %d bytes: %v", size, err)
					}
					buffer.Release()
					all.Done()
				})
				end += size
			}
			all.Wait()
			if err := c.client.Sync(ctx, testChunk(1), 1, c.chain(), token, 0); err != nil {
				t.Error(err)
			}
			for _, hop := range c.chain() {
				got, token := make([]byte, len(want)), c.token(proto.RightRead, 1, c.chain())
				n, err := c.client.Read(ctx, ReadRequest{Chunk: testChunk(1), Version: 1, From: hop, Token: token}, got)
				if err != nil || !bytes.Equal(got[:n], want[:end]) {
					t.Errorf("node %d returned %d bytes, not the %d written: %v", hop.Node, n, end, err)
				}
				if _, _, err := c.client.Extent(ctx, ExtentRequest{Chunk: testChunk(1), Version: 1, Length: 4096, From: hop, Token: token}); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

func TestRefusedWriteHasNoEffect(t *testing.T) {
	c, ctx := newCluster(t, 3, clusterOptions{ca: authtest.NewCA(t)}), testContext(t)
	chain := c.chain()
	w := WriteRequest{Chunk: testChunk(1), Version: 1, Data: []byte("data"), Create: true, Token: c.token(proto.RightWrite, 1, chain)}
	for name, tc := range map[string]struct {
		chain []Hop
		want  proto.Kind
	}{
		"shortened":            {chain[:2], proto.TokenRefused},
		"entered below":        {chain[1:], proto.TokenRefused},
		"reordered":            {[]Hop{chain[0], chain[2], chain[1]}, proto.TokenRefused},
		"another address":      {[]Hop{chain[0], {chain[1].Node, chain[2].Address}, chain[2]}, proto.TokenRefused},
		"no head named":        {[]Hop{{0, chain[0].Address}, chain[1], chain[2]}, proto.TokenRefused},
		"sent to another head": {[]Hop{{chain[0].Node, chain[2].Address}, chain[1], chain[2]}, proto.NoReplica},
	} {
		w.Chain = tc.chain
		if err := c.client.Write(ctx, &w); proto.KindOf(err) != tc.want {
			t.Errorf("%s: got %v, want %v", name, err, tc.want)
		}
	}
	for _, m := range c.members {
		if m.store.content(testChunk(1)) != nil || m.remembered() != 0 || len(m.client.connections()) != 0 {
			t.Errorf("node %d has applied, remembered or forwarded something", m.hop.Node)
		}
	}
	if w.Chain = chain; c.client.Write(ctx, &w) != nil {
		t.Error("the same version was refused afterwards")
	}
}

func TestRetiringConnectionsFailsAndReordersNoWrite(t *testing.T) {
	const chunks, rounds = 4, 10
	var dials [3]atomic.Int64 // by the client and the first two members
	c := newCluster(t, 3, clusterOptions{wrap: func(i int, conn net.Conn) net.Conn {
		dials[i+1].Add(1)
		return conn
	}})
	var next [chunks]atomic.Uint64
	c.members[2].store.set(func(s *memStore) {
		s.onWrite = func(chunk uuid.UUID, off uint64, _ int) error {
			if want := next[chunk[15]].Add(1) - 1; off != want%4096 {
				return proto.E(proto.Invalid, "", "", "a write has overtaken another")
			}
			return nil
		}
	})
	var writers sync.WaitGroup
	ctx, stop := context.WithCancel(testContext(t))
	for chunk := range chunks {
		writers.Go(func() {
			var inflight sync.WaitGroup
			defer inflight.Wait()
			for n := uint64(0); ctx.Err() == nil; n++ { // the window is always full
				inflight.Add(1)
				c.client.StartWrite(&WriteRequest{Chunk: testChunk(chunk), Version: 1, Offset: n % 4096, Zero: 1, Create: true, Chain: c.chain()}, func(err error) {
					if err != nil {
						t.Error(err)
						stop()
					}
					inflight.Done()
				})
			}
		})
	}
	for range rounds {
		for i, client := range []*Client{c.client, c.members[0].client, c.members[1].client} {
			for before := dials[i].Load(); dials[i].Load() == before && ctx.Err() == nil; time.Sleep(time.Millisecond) {
				client.retireAll()
			}
		}
	}
	if ctx.Err() != nil {
		t.Error("a connection under load was not replaced")
	}
	stop()
	writers.Wait()
}

func TestOutdatedConnectionsAreClosed(t *testing.T) {
	c := newCluster(t, 1, clusterOptions{})
	outdated := make(chan struct{})
	client := NewClient(ClientOptions{Outdated: func() <-chan struct{} { return outdated }})
	defer client.Close()
	ctx := testContext(t)
	if err := client.Write(ctx, &WriteRequest{Chunk: testChunk(1), Version: 1, Zero: 1, Create: true, Chain: c.chain()}); err != nil {
		t.Fatal(err)
	}
	conn := client.connections()[0]
	outdated <- struct{}{}
	select {
	case <-conn.gone:
	case <-ctx.Done():
		t.Error("the connection is still open")
	}
}
