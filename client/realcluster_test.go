package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	"github.com/distrifs/distrifs/chunk"
	"github.com/distrifs/distrifs/client/clienttest"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta"
)

// servers is a cluster that a client can dial at clienttest.MasterAddress.
type servers interface {
	Dial(ctx context.Context, address string) (net.Conn, error)
	DialOptions() []grpc.DialOption
}

// eachCluster runs a test against the fake master, which stands for the first release, and against
// real servers at the newest feature level. These grant leases, have a quota and the trash on, and
// take a snapshot whenever a client connects. They run in fake time.
func eachCluster(t *testing.T, fake clienttest.Options, test func(*testing.T, servers)) {
	t.Run("fake", func(t *testing.T) { test(t, clienttest.New(t, fake)) })
	t.Run("real", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { test(t, newBusyCluster(t, max(fake.ChunkSize, 1<<20))) })
	})
}

// RealCluster is a real master and real chunkservers, on simulated disks and in-memory connections.
// It is exported for package client_test, and needs no testing.T, so that examples can use it.
type RealCluster struct {
	listeners map[string]*bufconn.Listener
	stops     []func() error
}

// StartRealCluster starts one chunkserver for each replica.
func StartRealCluster(chunkSize uint64, replicas uint32) (*RealCluster, error) {
	c := &RealCluster{listeners: map[string]*bufconn.Listener{clienttest.MasterAddress: bufconn.Listen(1 << 16)}}
	var chunkservers []string
	for i := range replicas {
		chunkservers = append(chunkservers, fmt.Sprintf("chunkserver%d:1", i))
		c.listeners[chunkservers[i]] = bufconn.Listen(1 << 16)
	}
	master, err := meta.Open(meta.Config{
		Dir: "/meta", FS: disk.NewMem(), Dial: c.Dial, ChunkSize: chunkSize, Replicas: replicas,
		LeaseTime: 30 * time.Second, RootUID: uint32(os.Geteuid()), RootGID: uint32(os.Getegid()),
	})
	if err != nil {
		return nil, err
	}
	go master.Serve(c.listeners[clienttest.MasterAddress])
	c.stops = append(c.stops, master.Close)
	for _, address := range chunkservers {
		server, err := chunk.Open(chunk.Config{
			Dirs: []string{"/data"}, FS: disk.NewMem(), Dial: c.Dial, ScrubPeriod: -1,
			Master: clienttest.MasterAddress, Advertise: address,
		})
		if err != nil {
			return nil, errors.Join(err, c.Stop())
		}
		go server.Serve(c.listeners[address])
		c.stops = append(c.stops, server.Close)
	}
	return c, nil
}

func (c *RealCluster) Dial(ctx context.Context, address string) (net.Conn, error) {
	return c.listeners[address].DialContext(ctx)
}

func (c *RealCluster) DialOptions() []grpc.DialOption {
	return []grpc.DialOption{grpc.WithContextDialer(c.Dial)}
}

// Connect returns a new client.
func (c *RealCluster) Connect(opts Options) (*Client, error) {
	opts.Dial, opts.DialOptions = c.Dial, c.DialOptions()
	return Dial(context.Background(), clienttest.MasterAddress, opts)
}

// Stop stops the chunkservers, and then the master.
func (c *RealCluster) Stop() (err error) {
	for i := len(c.stops) - 1; i >= 0; i-- {
		err = errors.Join(err, c.stops[i]())
	}
	return err
}

// busyCluster is a RealCluster with the features on that programs must not notice.
type busyCluster struct {
	*RealCluster
	admin     *Client
	snapshots atomic.Int32
}

func newBusyCluster(t *testing.T, chunkSize uint64) *busyCluster {
	started, err := StartRealCluster(chunkSize, 2)
	must(t, err)
	t.Cleanup(func() { must(t, started.Stop()) })
	c := &busyCluster{RealCluster: started}
	c.admin, err = c.Connect(Options{Cred: root})
	must(t, err)
	t.Cleanup(func() { must(t, c.admin.Close()) })
	time.Sleep(5 * time.Second) // of fake time, in which the chunkservers register

	everybody := uint32(0o777) // as in the fake
	_, err = c.admin.SetAttr(t.Context(), root, c.admin.root, SetAttr{Mode: &everybody})
	must(t, err)
	_, err = c.admin.SetQuota(t.Context(), "/", Quota{Bytes: new(uint64(1 << 40)), Inodes: new(uint64(1 << 20))})
	must(t, err)
	_, err = c.admin.SetTrash(t.Context(), "/", time.Hour, 0)
	must(t, err)
	return c
}

// beforeConnect takes a snapshot, and gives the new client metadata write-back, as mounts have.
func (c *busyCluster) beforeConnect(t testing.TB, opts *Options) {
	opts.NamesBehind = true
	c.snapshot(t)
}

func (c *busyCluster) snapshot(t testing.TB) {
	_, err := c.admin.CreateSnapshot(t.Context(), "/", fmt.Sprint(c.snapshots.Add(1)), nil)
	must(t, err)
}
