package client_test

import (
	"context"
	"errors"
	"net"
	"os"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	"github.com/distrifs/distrifs/chunk"
	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta"
	"github.com/distrifs/distrifs/proto"
)

// sdkCluster is a real master and one real chunkserver, on simulated disks and in-memory
// connections. It needs no testing.T, so that examples can use it.
type sdkCluster struct {
	listeners map[string]*bufconn.Listener
	master    *meta.Master
	server    *chunk.Server
}

func startSDKCluster() (s *sdkCluster, err error) {
	s = &sdkCluster{listeners: map[string]*bufconn.Listener{
		"master:1": bufconn.Listen(1 << 16), "chunkserver:1": bufconn.Listen(1 << 16),
	}}
	s.master, err = meta.Open(meta.Config{
		Dir: "/meta", FS: disk.NewMem(), Dial: s.dial, ChunkSize: proto.MinChunkSize, Replicas: 1,
		LeaseTime: 30 * time.Second, RootUID: uint32(os.Geteuid()), RootGID: uint32(os.Getegid()),
	})
	if err != nil {
		return nil, err
	}
	go s.master.Serve(s.listeners["master:1"])
	s.server, err = chunk.Open(chunk.Config{
		Dirs: []string{"/data"}, FS: disk.NewMem(), Dial: s.dial, ScrubPeriod: -1,
		Master: "master:1", Advertise: "chunkserver:1",
	})
	if err != nil {
		return nil, errors.Join(err, s.master.Close())
	}
	go s.server.Serve(s.listeners["chunkserver:1"])
	return s, nil
}

func (s *sdkCluster) dial(ctx context.Context, address string) (net.Conn, error) {
	return s.listeners[address].DialContext(ctx)
}

func (s *sdkCluster) connect(opts client.Options) (*client.Client, error) {
	opts.Dial, opts.DialOptions = s.dial, []grpc.DialOption{grpc.WithContextDialer(s.dial)}
	return client.Dial(context.Background(), "master:1", opts)
}

func (s *sdkCluster) stop() error { return errors.Join(s.server.Close(), s.master.Close()) }

func noError(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// newSDKCluster starts a cluster for a test and returns a function that connects to it.
func newSDKCluster(t *testing.T) func(client.Options) *client.Client {
	s, err := startSDKCluster()
	noError(t, err)
	t.Cleanup(func() { noError(t, s.stop()) })
	return func(opts client.Options) *client.Client {
		c, err := s.connect(opts)
		noError(t, err)
		t.Cleanup(func() { _ = c.Close() }) // a test that cares closes it itself
		return c
	}
}
