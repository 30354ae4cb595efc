package memcluster

import (
	"cmp"
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/chunk"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta"
	"github.com/distrifs/distrifs/proto"
)

// Clients must not find the credentials of a cluster that the machine belongs to.
func init() { os.Setenv(auth.SearchVariable, os.DevNull) }

// MasterAddress is where the master listens.
const MasterAddress = "master:9000"

// T is the part of testing.TB that a cluster needs. An example can implement it too.
type T interface {
	Helper()
	Cleanup(func())
	Errorf(format string, args ...any)
	Fatalf(format string, args ...any)
}

// Cluster is a network and the servers on it.
type Cluster struct {
	// Nodes are the chunkservers that Start has started. Node i has the id i+1.
	Nodes []*Node

	t      T
	buffer int
	hosts  sync.Map // *host by address
	config meta.Config
	calls  calls
}

// New returns a cluster without servers, whose connections buffer so many bytes. Its servers stop
// when the test ends.
func New(t T, buffer int) *Cluster {
	c := &Cluster{t: t, buffer: buffer}
	t.Cleanup(func() {
		for address, h := range c.hosts.Range {
			if address != MasterAddress {
				h.(*host).stop()
			}
		}
		c.StopMaster()
	})
	return c
}

// Options configure Start. Zero values select the defaults.
type Options struct {
	ChunkSize      uint64        // default 1 MiB
	Replicas       int           // default 3
	Nodes          int           // default: Replicas
	DiskSize       uint64        // bytes of each chunkserver; default: unlimited
	LeaseTime      time.Duration // default: no leases are granted
	SessionTimeout time.Duration // default: the master's, or LeaseTime if that is longer
	Quiet          time.Duration // as in meta.Config
	Memory         int64         // likewise
	FeatureLevel   proto.FeatureLevel
}

// Start starts a master and its chunkservers, and waits until all of them have reported. The root
// directory belongs to the user of this process.
func Start(t T, opts Options) *Cluster {
	t.Helper()
	replicas := cmp.Or(opts.Replicas, 3)
	c := New(t, 32<<10)
	c.config = meta.Config{
		Dir: "/master", FS: disk.NewMem(), Dial: c.Dial, RootUID: uint32(os.Geteuid()), RootGID: uint32(os.Getegid()),
		ChunkSize: cmp.Or(opts.ChunkSize, proto.MinChunkSize), Replicas: uint32(replicas), InitialFeatureLevel: opts.FeatureLevel,
		LeaseTime: opts.LeaseTime, SessionTimeout: cmp.Or(opts.SessionTimeout, max(opts.LeaseTime, 30*time.Second)), Quiet: opts.Quiet,
		WrapUnary: c.calls.unary, WrapStream: c.calls.stream, Memory: opts.Memory,
	}
	c.StartMaster(c.config)
	for i := range cmp.Or(opts.Nodes, replicas) {
		n := newNode(c, i, opts.DiskSize)
		c.Nodes = append(c.Nodes, n)
		n.Start() // one at a time, because the master numbers them as they register
	}
	return c
}

// Dial connects to a server.
func (c *Cluster) Dial(ctx context.Context, address string) (net.Conn, error) {
	h, known := c.hosts.Load(address)
	if !known {
		return nil, syscall.ECONNREFUSED
	}
	return h.(*host).dial(ctx)
}

// DialOptions make a gRPC client use Dial.
func (c *Cluster) DialOptions() []grpc.DialOption {
	return []grpc.DialOption{grpc.WithContextDialer(c.Dial)}
}

func (c *Cluster) host(address string) *host {
	h, _ := c.hosts.LoadOrStore(address, newHost(c.t, c.buffer))
	return h.(*host)
}

// StartMaster starts the master, in place of the one that runs.
func (c *Cluster) StartMaster(config meta.Config) {
	c.t.Helper()
	c.StopMaster()
	c.host(MasterAddress).start(func() (server, error) { return meta.Open(context.Background(), config) })
}

// StopMaster shuts the master down, if it runs.
func (c *Cluster) StopMaster() { c.host(MasterAddress).stop() }

// KillMaster breaks the master's connections and then stops it, so that its peers get no warning.
func (c *Cluster) KillMaster() {
	c.host(MasterAddress).cut()
	c.StopMaster()
}

// RestartMaster kills the master that Start has started, if it runs, and starts it on the same disk.
func (c *Cluster) RestartMaster() {
	c.t.Helper()
	c.KillMaster()
	c.StartMaster(c.config)
}

// StartChunkserver starts chunkserver i, without scrubbing.
func (c *Cluster) StartChunkserver(i int, config chunk.Config) {
	c.t.Helper()
	config.Master, config.Advertise, config.ScrubPeriod = MasterAddress, chunkserverAddress(i), -1
	c.host(config.Advertise).start(func() (server, error) { return chunk.Open(config) })
}

// StopChunkserver shuts chunkserver i down, if it runs.
func (c *Cluster) StopChunkserver(i int) { c.host(chunkserverAddress(i)).stop() }

// await polls until done returns true. The pauses grow, so that a long wait takes few polls.
func (c *Cluster) await(what string, done func() bool) {
	c.t.Helper()
	deadline := time.Now().Add(5 * time.Minute)
	for pause := time.Millisecond; !done(); pause = min(2*pause, 200*time.Millisecond) {
		if time.Now().After(deadline) {
			c.t.Fatalf("timed out waiting for %s", what)
		}
		time.Sleep(pause)
	}
}

func check(t T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Errorf("memcluster: %v", err)
	}
}
