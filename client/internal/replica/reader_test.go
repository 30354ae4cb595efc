package replica

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/pipeline/loan"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// reply is how a replica answers.
type reply struct {
	after time.Duration
	err   error
}

// fake is the transport, the master and the lease table. The nth read gets the nth reply, or an
// immediate one, with bytes of value n.
type fake struct {
	Transport
	replies    []reply
	generation uint64

	mu      sync.Mutex
	asked   []proto.NodeID
	corrupt int
}

var chunk = Chunk{Inode: 1, Location: chunkmap.Location{
	Chunk: 1, Version: 1, Chain: []pipeline.Hop{{Node: 1, Address: "a"}, {Node: 2, Address: "b"}, {Node: 3, Address: "c"}},
}}

func newReader(t *testing.T, replies ...reply) (*Reader, *fake) {
	f := &fake{replies: replies, generation: 1}
	r := New(Config{
		Transport: f, Cluster: proto.ClusterID{}, Master: f, Leases: f,
		Background: t.Context(), Go: func(work func()) { work() }, Logger: slog.New(slog.DiscardHandler),
	})
	t.Cleanup(r.Close)
	return r, f
}

func (f *fake) Read(ctx context.Context, r pipeline.ReadRequest, dst []byte) (int, error) {
	f.mu.Lock()
	f.asked = append(f.asked, r.From.Node)
	n, next := len(f.asked), reply{}
	f.mu.Unlock()
	if n <= len(f.replies) {
		next = f.replies[n-1]
	}
	if next.after > 0 {
		select {
		case <-time.After(next.after):
		case <-ctx.Done():
			return 0, &proto.Error{Kind: proto.KindOf(ctx.Err())}
		}
	}
	if next.err != nil {
		return 0, next.err
	}
	return copy(dst, bytes.Repeat([]byte{byte(n)}, len(dst))), nil
}

func (f *fake) ReportCorrupt(context.Context, *pb.ReportCorruptRequest) error {
	f.corrupt++
	return nil
}

func (f *fake) StableGeneration(proto.InodeID) (uint64, bool) { return f.generation, f.generation != 0 }

func TestHedgedReads(t *testing.T) {
	const delay, hang = defaultHedgeDelay, time.Hour
	damaged := reply{err: proto.DataCorrupt}
	for _, tc := range []struct {
		name                    string
		replies                 []reply
		winner                  byte // 0: the read fails
		took                    time.Duration
		asked, failed, reported int
	}{
		{"fast", []reply{{after: delay / 2}}, 1, delay / 2, 1, 0, 0},
		{"the first hangs", []reply{{after: hang}}, 2, delay, 2, 0, 0},
		{"the first wins after all", []reply{{after: 2 * delay}, {after: hang}}, 1, 2 * delay, 2, 0, 0},
		{"the first fails at once", []reply{{err: proto.Unavailable}}, 2, 0, 2, 1, 0},
		{"the first fails late", []reply{{2 * delay, proto.Unavailable}, {after: 2 * delay}}, 2, 3 * delay, 2, 1, 0},
		{"two hang", []reply{{after: hang}, {after: hang}}, 3, delay + readTimeout, 3, 2, 0},
		{"two are damaged", []reply{{2 * delay, proto.DataCorrupt}, damaged}, 3, 2 * delay, 3, 2, 2},
		{"all are damaged", []reply{damaged, damaged, damaged}, 0, 0, 3, 3, 3},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, f := newReader(t, tc.replies...)
			p, start := make([]byte, 10), time.Now()
			result, err := r.Read(t.Context(), chunk, p, 0)
			if fails := tc.winner == 0; p[9] != tc.winner || (err != nil) != fails || result.Corrupt != fails {
				t.Errorf("%s: bytes of read %d, %+v, %v", tc.name, p[9], result, err)
			}
			failed := 0
			for id, node := range r.health.nodes {
				if failed += node.failures; node.inflight != 0 {
					t.Errorf("%s: node %d has %d reads in flight", tc.name, id, node.inflight)
				}
			}
			if took := time.Since(start); took != tc.took || len(f.asked) != tc.asked || failed != tc.failed || f.corrupt != tc.reported {
				t.Errorf("%s: took %v, %d asked, %d failed, %d reported", tc.name, took, len(f.asked), failed, f.corrupt)
			}
		})
	}
}

func TestOvertakenReplicaCountsAsSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, f := newReader(t, reply{after: time.Hour})
		if _, err := r.Read(t.Context(), chunk, make([]byte, 10), 0); err != nil {
			t.Fatal(err)
		}
		if node := r.health.node(f.asked[0]); node.failures != 0 || node.cost == 0 {
			t.Errorf("%d failures, cost %v", node.failures, node.cost)
		}
	})
}

func TestReplyThatRacesCancellationCounts(t *testing.T) {
	r, _ := newReader(t)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if result, err := r.Read(ctx, chunk, make([]byte, 10), 0); result.Short || err != nil {
		t.Errorf("%+v, %v", result, err)
	}
}

// openZeros makes r read chunks locally, as zeros, and returns a function that reads one.
func openZeros(t *testing.T, r *Reader) (readsLocally func(Chunk) bool) {
	g := loan.Geometry{Capacity: proto.BlockSize, TableAt: proto.BlockSize, SealAt: proto.BlockSize + 4}
	path := filepath.Join(t.TempDir(), "chunk")
	if err := os.WriteFile(path, make([]byte, int(g.SealAt)+len(g.Seal)), 0o600); err != nil {
		t.Fatal(err)
	}
	r.cfg.OpenLocal = func(string, uuid.UUID, proto.Version, proto.ChunkToken) (*loan.Replica, error) {
		file, err := os.Open(path)
		return loan.NewReplica(file, g), err
	}
	return func(c Chunk) bool {
		result, err := r.Read(t.Context(), c, make([]byte, 10), 0)
		if err != nil {
			t.Fatal(err)
		}
		return result.Local
	}
}

func TestShortCircuitEnds(t *testing.T) {
	for name, end := range map[string]func(*Reader, *fake, *Chunk){
		"new version": func(_ *Reader, _ *fake, c *Chunk) { c.Version++ },
		"new chunk":   func(_ *Reader, _ *fake, c *Chunk) { c.Chunk++ },
		"new lease":   func(_ *Reader, f *fake, _ *Chunk) { f.generation++ },
		"no lease":    func(_ *Reader, f *fake, _ *Chunk) { f.generation = 0 },
		"forgotten":   func(r *Reader, _ *fake, c *Chunk) { r.Forget(c.Inode) },
	} {
		r, f := newReader(t)
		c, local := chunk, openZeros(t, r)
		if got := [...]bool{local(c), local(c), local(c)}; got != [...]bool{false, false, true} {
			t.Fatalf("%s: local reads: %v, want only the third", name, got)
		}
		if end(r, f, &c); local(c) {
			t.Errorf("%s: the old descriptor was used", name)
		}
	}
}

func TestUnusedDescriptorsAreClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := newReader(t)
		local := openZeros(t, r)
		r.Prepare(chunk)
		for range 3 {
			if time.Sleep(sweepInterval + 1); !local(chunk) {
				t.Fatal("closed although it is in use")
			}
		}
		time.Sleep(2 * sweepInterval)
		if r.IsLocal(chunk.Inode, 0) || r.local.used.Len() != 0 || len(r.local.files) != 0 {
			t.Error("not closed")
		}
		if r.Prepare(chunk); !local(chunk) {
			t.Error("not opened again")
		}
	})
}
