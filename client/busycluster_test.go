package client

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/test/memcluster"
)

// servers is a cluster that a client can dial at memcluster.MasterAddress.
type servers interface {
	Dial(ctx context.Context, address string) (net.Conn, error)
	DialOptions() []grpc.DialOption
}

// busyCluster has the features on that programs must not notice: it grants leases, has a quota and
// the trash on, and takes a snapshot whenever a client connects.
type busyCluster struct {
	*memcluster.Cluster
	admin     *Client
	snapshots atomic.Int32
}

// onBusyCluster runs a test in fake time.
func onBusyCluster(t *testing.T, test func(*testing.T, *busyCluster)) {
	synctest.Test(t, func(t *testing.T) { test(t, newBusyCluster(t, 1<<20)) })
}

func newBusyCluster(t *testing.T, chunkSize uint64) *busyCluster {
	c := &busyCluster{Cluster: memcluster.Start(t, memcluster.Options{ChunkSize: chunkSize, Replicas: 2, LeaseTime: 30 * time.Second})}
	c.admin = connect(t, c.Cluster, func(o *Options) { o.Cred = root })
	_, err := c.admin.SetQuota(t.Context(), "/", Quota{Bytes: new(uint64(1 << 40)), Inodes: new(uint64(1 << 20))})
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
