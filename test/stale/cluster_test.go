package stale

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	"github.com/distrifs/distrifs/chunk"
	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta"
	"github.com/distrifs/distrifs/meta/backup"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const masterAddress = "master:1"

type cluster struct {
	*testing.T
	log       *slog.Logger
	listeners sync.Map // *bufconn.Listener by address

	master     *meta.Master
	masterDisk *disk.Mem
	noLeases   bool
	dirs       []string // of each chunkserver
	servers    [3]*chunk.Server
	disks      [3]*disk.Mem
}

// inCluster runs a test on a cluster that holds the files /old and /doomed.
func inCluster(t *testing.T, test func(c *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{T: t, dirs: []string{"/c"}, log: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelError}))}
		t.Cleanup(func() {
			c.stopServers(0, 1, 2)
			c.check(c.master.Close())
		})
		c.startMaster(disk.NewMem())
		for i := range c.disks {
			c.disks[i] = disk.NewMem()
		}
		c.startServers(0, 1, 2)
		c.write("/old", 0, "old")
		c.write("/doomed", 0, "doomed")
		test(c)
	})
}

func (c *cluster) check(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

func (c *cluster) listen(address string) net.Listener {
	l := bufconn.Listen(1 << 16)
	c.listeners.Store(address, l)
	return l
}

func (c *cluster) dial(ctx context.Context, address string) (net.Conn, error) {
	if l, ok := c.listeners.Load(address); ok {
		if conn, err := l.(*bufconn.Listener).DialContext(ctx); err == nil {
			return conn, nil
		}
	}
	return nil, syscall.ECONNREFUSED
}

// settle lets peers reconnect and positions reach the disks.
func settle() { time.Sleep(3 * time.Second) }

// startMaster replaces the running master.
func (c *cluster) startMaster(on *disk.Mem) {
	c.Helper()
	if c.master != nil {
		c.check(c.master.Close())
	}
	leaseTime := 10 * time.Second
	if c.noLeases {
		leaseTime = 0
	}
	master, err := meta.Open(meta.Config{
		Dir: "/m", FS: on, Dial: c.dial, Logger: c.log, ChunkSize: proto.MinChunkSize,
		LeaseTime: leaseTime,
	})
	c.check(err)
	c.master, c.masterDisk = master, on
	go master.Serve(c.listen(masterAddress))
	settle()
}

// restore returns a new disk with a restore of the master's directory on another.
func (c *cluster) restore(from *disk.Mem) *disk.Mem {
	c.Helper()
	to := from.CrashClone(0)
	c.check(to.Rename("/m", "/copy"))
	_, err := backup.Restore(backup.RestoreOptions{FS: to, Source: "/copy", Dir: "/m", Now: time.Now()})
	c.check(err)
	return to
}

func (c *cluster) startServers(which ...int) {
	c.Helper()
	for _, i := range which {
		address := fmt.Sprintf("server-%d:1", i)
		server, err := chunk.Open(chunk.Config{
			Dirs: c.dirs, FS: c.disks[i], Master: masterAddress, Advertise: address,
			Dial: c.dial, Logger: c.log, ScrubPeriod: -1,
		})
		c.check(err)
		c.servers[i] = server
		go server.Serve(c.listen(address))
	}
	settle()
}

func (c *cluster) stopServers(which ...int) {
	for _, i := range which {
		c.check(c.servers[i].Close())
	}
}

func (c *cluster) connect() *client.Client {
	c.Helper()
	cl, err := client.Dial(c.Context(), masterAddress, client.Options{
		Cred: client.Cred{Umask: 0o022}, Dial: c.dial, DialOptions: []grpc.DialOption{grpc.WithContextDialer(c.dial)},
	})
	c.check(err)
	return cl
}

func (c *cluster) mkdir(name string) error {
	cl := c.connect()
	defer cl.Close()
	return cl.MkdirAll(c.Context(), name, 0o755)
}

func (c *cluster) write(name string, offset int64, content string) {
	c.Helper()
	cl := c.connect()
	defer cl.Close()
	f, err := cl.Create(c.Context(), name)
	c.check(err)
	_, err = f.WriteAt([]byte(content), offset)
	c.check(err)
	c.check(f.Sync(c.Context()))
	c.check(f.Close())
}

func (c *cluster) wantFile(name, want string) {
	c.Helper()
	cl := c.connect()
	defer cl.Close()
	f, err := cl.Open(c.Context(), name)
	c.check(err)
	got, err := io.ReadAll(f)
	if err != nil || string(got) != want {
		c.Errorf("%s holds %q (%v), want %q", name, got, err, want)
	}
}

func (c *cluster) status() (status *pb.StatusReply, alive int) {
	c.Helper()
	cl := c.connect()
	defer cl.Close()
	status, err := cl.Status(c.Context())
	c.check(err)
	for _, n := range status.Nodes {
		if n.Alive {
			alive++
		}
	}
	return status, alive
}
