package memcluster

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"syscall"
	"testing"

	"google.golang.org/grpc/test/bufconn"

	"github.com/distrifs/distrifs/chunk"
	"github.com/distrifs/distrifs/meta"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// MasterAddress is where the master listens.
const MasterAddress = "master:9000"

// Cluster is a network and the servers on it.
type Cluster struct {
	t         testing.TB
	buffer    int
	listeners sync.Map          // *bufconn.Listener by address
	running   map[string]func() // by address, what stops the server
}

// New returns a cluster without servers, whose connections buffer so many bytes. Its servers stop
// when the test ends.
func New(t testing.TB, buffer int) *Cluster {
	c := &Cluster{t: t, buffer: buffer, running: map[string]func(){}}
	t.Cleanup(func() {
		for _, address := range slices.Sorted(maps.Keys(c.running)) { // the master is last
			c.stop(address)
		}
	})
	return c
}

// Dial connects to a server.
func (c *Cluster) Dial(ctx context.Context, address string) (net.Conn, error) {
	if l, ok := c.listeners.Load(address); ok {
		if conn, err := l.(*bufconn.Listener).DialContext(ctx); err == nil {
			return conn, nil
		}
	}
	return nil, syscall.ECONNREFUSED
}

// StartMaster starts the master, in place of the one that runs.
func (c *Cluster) StartMaster(config meta.Config) {
	c.t.Helper()
	c.StopMaster()
	master, err := meta.Open(config)
	expect.NoError(c.t, err)
	c.serve(master, MasterAddress)
}

// StopMaster stops the master, if it runs.
func (c *Cluster) StopMaster() { c.stop(MasterAddress) }

// StartChunkserver starts chunkserver i, without scrubbing.
func (c *Cluster) StartChunkserver(i int, config chunk.Config) {
	c.t.Helper()
	config.Master, config.Advertise, config.ScrubPeriod = MasterAddress, chunkserverAddress(i), -1
	server, err := chunk.Open(config)
	expect.NoError(c.t, err)
	c.serve(server, config.Advertise)
}

// StopChunkserver stops chunkserver i, if it runs.
func (c *Cluster) StopChunkserver(i int) { c.stop(chunkserverAddress(i)) }

func chunkserverAddress(i int) string { return fmt.Sprintf("chunk%d:9000", i) }

type server interface {
	Serve(net.Listener) error
	Close() error
}

func (c *Cluster) serve(s server, address string) {
	listener, served := bufconn.Listen(c.buffer), make(chan error, 1)
	c.listeners.Store(address, listener)
	go func() { served <- s.Serve(listener) }()
	c.running[address] = func() { expect.NoError(c.t, s.Close(), <-served) }
}

func (c *Cluster) stop(address string) {
	if stop := c.running[address]; stop != nil {
		delete(c.running, address)
		stop()
	}
}
