package stale

import (
	"io"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/chunk"
	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta"
	"github.com/distrifs/distrifs/meta/backup"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/internal/expect"
	"github.com/distrifs/distrifs/test/memcluster"
)

type cluster struct {
	*testing.T
	*memcluster.Cluster
	log *slog.Logger

	masterDisk *disk.Mem
	noLeases   bool
	dirs       []string // of each chunkserver
	disks      [3]*disk.Mem
}

// inCluster runs a test on a cluster that holds the files /old and /doomed.
func inCluster(t *testing.T, test func(c *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		log := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelError}))
		c := &cluster{T: t, Cluster: memcluster.New(t, 1<<16), dirs: []string{"/c"}, log: log}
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

// settle lets peers reconnect and positions reach the disks.
func settle() { time.Sleep(3 * time.Second) }

// startMaster replaces the running master.
func (c *cluster) startMaster(on *disk.Mem) {
	c.Helper()
	leaseTime := 10 * time.Second
	if c.noLeases {
		leaseTime = 0
	}
	c.masterDisk = on
	c.StartMaster(meta.Config{
		Dir: "/m", FS: on, Dial: c.Dial, Logger: c.log, ChunkSize: proto.MinChunkSize,
		LeaseTime: leaseTime,
	})
	settle()
}

// restore returns a new disk with a restore of the master's directory on another.
func (c *cluster) restore(from *disk.Mem) *disk.Mem {
	c.Helper()
	to := from.CrashClone(0)
	expect.NoError(c, to.Rename("/m", "/copy"))
	_, err := backup.Restore(backup.RestoreOptions{FS: to, Source: "/copy", Dir: "/m", Now: time.Now()})
	expect.NoError(c, err)
	return to
}

func (c *cluster) startServers(which ...int) {
	c.Helper()
	for _, i := range which {
		c.StartChunkserver(i, chunk.Config{Dirs: c.dirs, FS: c.disks[i], Dial: c.Dial, Logger: c.log})
	}
	settle()
}

func (c *cluster) stopServers(which ...int) {
	for _, i := range which {
		c.StopChunkserver(i)
	}
}

func (c *cluster) connect() *client.Client {
	c.Helper()
	cl, err := client.Dial(c.Context(), memcluster.MasterAddress, client.Options{
		Cred: client.Cred{Umask: 0o022}, Dial: c.Dial, DialOptions: []grpc.DialOption{grpc.WithContextDialer(c.Dial)},
	})
	expect.NoError(c, err)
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
	expect.NoError(c, err)
	_, err = f.WriteAt([]byte(content), offset)
	expect.NoError(c, err)
	expect.NoError(c, f.Sync(c.Context()))
	expect.NoError(c, f.Close())
}

func (c *cluster) wantFile(name, want string) {
	c.Helper()
	cl := c.connect()
	defer cl.Close()
	f, err := cl.Open(c.Context(), name)
	expect.NoError(c, err)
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
	expect.NoError(c, err)
	for _, n := range status.Nodes {
		if n.Alive {
			alive++
		}
	}
	return status, alive
}
