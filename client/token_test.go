package client

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/memcluster"
)

// tokenChecker adds tokens to the master's replies, and refuses those of an earlier key.
type tokenChecker struct {
	dataPlane
	key      atomic.Uint32
	readOnly atomic.Bool
	refusals atomic.Int64
	broken   atomic.Bool // the write after a refused one fails otherwise
}

func withTokens(t *testing.T) (*memcluster.Cluster, *Client, *tokenChecker) {
	cluster, checker := memcluster.Start(t, memcluster.Options{Replicas: 1}), new(tokenChecker)
	return cluster, connect(t, cluster, impatient(5*time.Second), func(o *Options) {
		o.ReadAhead = -1
		o.DialOptions = append(o.DialOptions, grpc.WithChainUnaryInterceptor(checker.issue))
		o.wrapData = func(real dataPlane) dataPlane { checker.dataPlane = real; return checker }
	}), checker
}

func (c *tokenChecker) issue(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	err := invoke(ctx, method, request, reply, conn, options...)
	var locations []*pb.ChunkLocation
	switch r := reply.(type) {
	case *pb.ChunkLocation:
		locations = append(locations, r)
	case *pb.ChunkLocations:
		locations = r.Chunks
	}
	right := proto.RightWrite
	if c.readOnly.Load() {
		right = proto.RightSync
	}
	for _, l := range locations {
		read, chain := c.token(proto.RightRead), c.token(right)
		l.ReadToken, l.ChainToken = read[:], chain[:]
	}
	return err
}

func (c *tokenChecker) token(right proto.ChunkRight) proto.ChunkToken {
	return proto.ChunkToken{byte(right), byte(c.key.Load())}
}

func (c *tokenChecker) check(token proto.ChunkToken, right proto.ChunkRight) error {
	if token == c.token(right) || right == proto.RightSync && token == c.token(proto.RightWrite) {
		return nil
	}
	kind := proto.TokenRefused
	if c.refusals.Add(1) > 1 && c.broken.Swap(false) {
		kind = proto.ChainBroken
	}
	return &pipeline.ChainError{Err: &proto.Error{Kind: kind}}
}

func (c *tokenChecker) StartWrite(w *pipeline.WriteRequest, done func(error)) {
	if err := c.check(w.Token, proto.RightWrite); err != nil {
		time.AfterFunc(time.Duration(c.refusals.Load())*10*time.Millisecond, func() { done(err) })
		return
	}
	c.dataPlane.StartWrite(w, done)
}

func (c *tokenChecker) Sync(ctx context.Context, chunk uuid.UUID, version proto.Version, chain []pipeline.Hop, token proto.ChunkToken, fence proto.Fence) error {
	if err := c.check(token, proto.RightSync); err != nil {
		return err
	}
	return c.dataPlane.Sync(ctx, chunk, version, chain, token, fence)
}

func (c *tokenChecker) Read(ctx context.Context, r pipeline.ReadRequest, dst []byte) (int, error) {
	if err := c.check(r.Token, proto.RightRead); err != nil {
		return 0, err
	}
	return c.dataPlane.Read(ctx, r, dst)
}

func TestRefusedTokensAreRenewedWithoutAChainFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, c, checker := withTokens(t)
		f, want := create(t, c, "/f"), noise(1, 30_000)
		read := func(n int) func() {
			return func() {
				got := make([]byte, n)
				if _, err := f.ReadAt(got, 0); err != nil || !bytes.Equal(got, want[:n]) {
					t.Errorf("read of %d bytes: %v, or wrong bytes", n, err)
				}
			}
		}
		for k, step := range []func(){
			func() { // the gap has the first write sent; the location from the creation has no token
				mustWrite(t, f, want[:1000], 0)
				mustWrite(t, f, want[20_000:], 20_000)
				time.Sleep(100 * time.Millisecond)
			},
			read(1000), // the chunk is uncommitted
			func() { must(t, f.Sync(t.Context())) },
			func() { mustWrite(t, f, want[1000:], 1000); must(t, f.Close()) },
			func() { must(t, c.Sync(t.Context())) },
			func() { f = open(t, c, "/f", 0); checker.key.Add(1); read(len(want))() },
		} {
			checker.key.Add(1)
			checker.refusals.Store(0)
			if step(); checker.refusals.Load() == 0 {
				t.Errorf("step %d met no refusal", k)
			}
		}
		if n := cluster.Count("ReportChainFailure"); n != 0 {
			t.Errorf("%d chain failures were reported", n)
		}
	})
}

// A refused token leaves the write to a worker, which may still be ending when Close returns. G1
func TestSyncCoversAFileWhoseWorkerOutlivesClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, c, checker := withTokens(t)
		for k := range 300 {
			f := create(t, c, fmt.Sprint("/", k))
			mustWrite(t, f, []byte("data"), 0)
			checker.key.Add(1)
			must(t, f.Close())
			checker.key.Add(1)
			checker.refusals.Store(0)
			if must(t, c.Sync(t.Context())); checker.refusals.Load() == 0 {
				t.Fatalf("file %d was not synced", k)
			}
		}
	})
}

// The failed write may still be applied, so the version must change.
func TestFailureAfterARefusedTokenReplacesTheChain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, c, checker := withTokens(t)
		f := create(t, c, "/f")
		checker.broken.Store(true)
		mustWrite(t, f, []byte("first"), 0)
		mustWrite(t, f, []byte("second"), 20_000)
		must(t, f.Sync(t.Context()))
		if n := cluster.Count("ReportChainFailure"); n != 1 {
			t.Errorf("%d chain failures were reported, want 1", n)
		}
	})
}

func TestWriteWithoutTheRightFailsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, c, checker := withTokens(t)
		f := create(t, c, "/f")
		checker.readOnly.Store(true)
		mustWrite(t, f, []byte("data"), 0)
		wantKind(t, "sync", f.Sync(t.Context()), proto.Access)
	})
}
