package bench

import (
	"context"
	"flag"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

var (
	ceilingClients = flag.Int("ceiling.clients", 64, "SDK clients, each with a connection and one call in flight")
	ceilingTime    = flag.Duration("ceiling.time", 5*time.Second, "length of each measurement")
	ceilingDisk    = flag.Bool("ceiling.disk", false, "keep the log on the disk of $TMPDIR instead of /dev/shm")
)

// masterOperation makes a client's n-th operation in its own directory, with one call.
type masterOperation func(ctx context.Context, c *client.Client, dir proto.InodeID, n int) error

func lookUpAbsentName(ctx context.Context, c *client.Client, dir proto.InodeID, n int) error {
	if _, err := c.Lookup(ctx, client.Cred{}, dir, fmt.Sprint("absent", n)); proto.KindOf(err) != proto.NotFound {
		return fmt.Errorf("lookup of an absent name: %v", err)
	}
	return nil
}

func makeOrRemoveDirectory(ctx context.Context, c *client.Client, dir proto.InodeID, n int) error {
	if n%2 == 1 {
		return c.Rmdir(ctx, client.Cred{}, dir, "d")
	}
	_, err := c.Mkdir(ctx, client.Cred{}, dir, "d", 0o755)
	return err
}

// BenchmarkCeiling measures how many operations a second the master serves. The clients compete
// with it for the processors, so it also reports the leader's CPU time for each.
func BenchmarkCeiling(b *testing.B) {
	for _, setup := range []struct {
		name string
		cluster.Options
	}{
		{"one_master", cluster.Options{Open: true}},
		{"three_masters_tls", cluster.Options{Masters: 3, Secure: true}},
	} {
		b.Run(setup.name, func(b *testing.B) {
			setup.Chunkservers, setup.Plain, setup.Memory = 1, true, !*ceilingDisk
			c := cluster.Start(b, setup.Options)
			b.Run("lookup", func(b *testing.B) { saturate(b, c, lookUpAbsentName) })
			b.Run("mkdir_rmdir", func(b *testing.B) { saturate(b, c, makeOrRemoveDirectory) })
		})
	}
}

func saturate(b *testing.B, c *cluster.Cluster, operation masterOperation) {
	ctx := b.Context()
	var calls, operations atomic.Int64
	count := func(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		calls.Add(1)
		return invoke(ctx, method, request, reply, conn, opts...)
	}
	dirs := map[*client.Client]proto.InodeID{}
	for range *ceilingClients {
		own, err := client.Dial(ctx, c.MasterList(), client.Options{
			Credentials: c.Credentials(), NoLeases: true, NoShortCircuit: true,
			DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(count)},
		})
		expect.NoError(b, err)
		defer own.Close()
		dir, err := own.Mkdir(ctx, client.Cred{}, own.Root(), fmt.Sprint(time.Now().UnixNano()), 0o755)
		expect.NoError(b, err)
		dirs[own] = dir.Inode
	}
	leader := c.Leader()
	calls.Store(0)
	began, spent := time.Now(), leader.ProcessorTime()
	var clients sync.WaitGroup
	for own, dir := range dirs {
		clients.Go(func() {
			for n := 0; time.Since(began) < *ceilingTime; n++ {
				if err := operation(ctx, own, dir, n); err != nil {
					b.Error(err)
					return
				}
				operations.Add(1)
			}
		})
	}
	clients.Wait()
	done := float64(operations.Load())
	if calls.Load() < operations.Load() {
		b.Fatalf("only %d of %d operations reached the master", calls.Load(), operations.Load())
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(done/time.Since(began).Seconds(), "ops/s")
	b.ReportMetric(float64((leader.ProcessorTime()-spent).Microseconds())/done, "master-µs/op")
}
