package cost

import (
	"context"
	"os"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// A guest that trims its image punches many holes. The reply to each must not carry all the others.
func TestRepliesDoNotGrowWithAFilesHoles(t *testing.T) {
	const block, holes, limit = 4096, 1000, 500 // the block map takes two bytes for each hole
	run(t, func(t *testing.T, c *cluster) {
		var received atomic.Int64
		measure := func(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			err := invoke(ctx, method, req, reply, conn, opts...)
			received.Add(int64(protobuf.Size(reply.(protobuf.Message))))
			return err
		}
		a := c.mount(func(o *client.Options) {
			o.DialOptions = append(o.DialOptions, grpc.WithChainUnaryInterceptor(measure))
		})
		f := open(t, a, "/image", os.O_RDWR|os.O_CREATE)
		for i := range holes {
			write(t, f, []byte("x"), 2*i*block)
		}
		expect.NoError(t, f.Sync(t.Context()), f.PunchHole(t.Context(), 0, block))
		for i := range int64(10) {
			received.Store(0)
			expect.NoError(t, f.PunchHole(t.Context(), 2*(i+1)*block, block))
			if n := received.Load(); n == 0 || n > limit {
				t.Errorf("the replies for a punch have %d bytes, want 1 to %d", n, limit)
			}
		}
		if got, want := f.Attr().Blocks, uint64(holes-11)*block/512; got != want {
			t.Errorf("the file has %d blocks, want %d", got, want)
		}
		expect.NoError(t, f.Close())
	})
}
