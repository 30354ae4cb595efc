package cost

import (
	"context"
	"encoding/binary"
	"maps"
	"net"
	"path"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/chunk"
	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/internal/expect"
	"github.com/distrifs/distrifs/test/memcluster"
)

const (
	chunkSize = 1 << 20
	replicas  = 3
)

// counts maps what was spent to how much. The keys are the names of the master's RPCs and those
// below.
type counts map[string]int

const (
	operations   = "write-back operations"
	messages     = "write-back messages"
	recalls      = "recalled leases"
	logSyncs     = "syncs of the master's log"
	reads        = "read frames"
	writes       = "write frames" // these and the next count once per replica
	syncs        = "sync frames"
	bytesWritten = "bytes written"
	bytesRead    = "bytes read"
	otherFrames  = "other frames"
)

// cluster is a master and one chunkserver per replica.
type cluster struct {
	*memcluster.Cluster
	t     *testing.T
	log   *disk.Mem
	disks [replicas]*disk.Mem

	mu    sync.Mutex
	spent counts
}

// run runs a test on a new cluster.
func run(t *testing.T, test func(*testing.T, *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{Cluster: memcluster.New(t, 4<<20), t: t, log: disk.NewMem(), spent: counts{}}
		c.startMaster()
		for i := range replicas {
			c.disks[i] = disk.NewMem()
			c.StartChunkserver(i, chunk.Config{Dirs: []string{"/disk"}, FS: c.disks[i], Dial: c.dial})
		}
		time.Sleep(5 * time.Second) // the chunkservers register and report
		test(t, c)
	})
}

// noBackups keeps scheduled backups, which belong to no operation, out of the counts.
const noBackups = 100_000 * time.Hour

func (c *cluster) startMaster() {
	c.StartMaster(meta.Config{
		Dir: "/master", FS: c.log, Dial: c.dial, LeaseTime: 10 * time.Second, ChunkSize: chunkSize, Replicas: replicas,
		BackupEvery: noBackups,
	})
}

// restartMaster begins a new term, as a failover does, and lets everybody reconnect.
func (c *cluster) restartMaster() {
	c.startMaster()
	time.Sleep(5 * time.Second)
}

func (c *cluster) dial(ctx context.Context, address string) (net.Conn, error) {
	conn, err := c.Dial(ctx, address)
	if err != nil || address == memcluster.MasterAddress {
		return conn, err
	}
	return &frameCounter{Conn: conn, c: c}, nil
}

// options returns the default options of distrifs-mount.
func (c *cluster) options() client.Options {
	return client.Options{
		Cred: root, NamesBehind: true, PermissionsChecked: true, KeepSetIDs: true, Atime: client.RelAtime,
		Dial: c.dial,
		DialOptions: []grpc.DialOption{
			grpc.WithContextDialer(c.dial), grpc.WithUnaryInterceptor(c.countCall), grpc.WithStreamInterceptor(c.countStream),
		},
	}
}

// mount connects a client, which the test need not close.
func (c *cluster) mount(change ...func(*client.Options)) *client.Client {
	opts := c.options()
	for _, fn := range change {
		fn(&opts)
	}
	mounted, err := client.Dial(c.t.Context(), memcluster.MasterAddress, opts)
	expect.NoError(c.t, err)
	c.t.Cleanup(func() { expect.NoError(c.t, mounted.Close()) })
	return mounted
}

// costs fails the test if fn, and the background work that it starts, spend more than limit.
func (c *cluster) costs(what string, limit counts, fn func()) {
	c.t.Helper()
	settle()
	c.take()
	synced := c.log.Calls(disk.OpSync)
	fn()
	settle()
	spent := c.take()
	if _, bounded := limit[logSyncs]; bounded { // elsewhere, group commit makes them vary
		spent[logSyncs] = c.log.Calls(disk.OpSync) - synced
	}
	if _, bounded := limit[recalls]; !bounded {
		delete(spent, recalls)
	}
	delete(spent, "Release") // batched, and nobody waits for it
	c.t.Logf("%s: %v", what, spent)
	for _, key := range slices.Sorted(maps.Keys(spent)) {
		if spent[key] > limit[key] {
			c.t.Errorf("%s costs %d %s, want at most %d", what, spent[key], key, limit[key])
		}
	}
}

// settle lets batch timers fire and background work end.
func settle() {
	time.Sleep(30 * time.Millisecond)
	synctest.Wait()
}

func (c *cluster) add(key string, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.spent[key] += n
}

func (c *cluster) take() (spent counts) {
	c.mu.Lock()
	defer c.mu.Unlock()
	spent, c.spent = c.spent, counts{}
	return spent
}

func (c *cluster) countCall(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	c.add(path.Base(method), 1)
	return invoke(ctx, method, req, reply, conn, opts...)
}

func (c *cluster) countStream(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := open(ctx, desc, conn, method, opts...)
	return messageCounter{stream, c}, err
}

// messageCounter counts what a client sends on its write-back stream, and the recalls that others
// wait for.
type messageCounter struct {
	grpc.ClientStream
	c *cluster
}

func (s messageCounter) SendMsg(msg any) error {
	if batch, ok := msg.(*pb.ChangesBehind); ok && batch.Session == 0 {
		s.c.add(messages, 1)
		s.c.add(operations, len(batch.Changes))
	}
	return s.ClientStream.SendMsg(msg)
}

func (s messageCounter) RecvMsg(msg any) error {
	err := s.ClientStream.RecvMsg(msg)
	if event, ok := msg.(*pb.SessionEvent); ok && err == nil && event.GetRecall() != nil && !event.GetRecall().Unnamed {
		s.c.add(recalls, len(event.GetRecall().Inodes))
	}
	return err
}

// frameCounter counts the requests on a connection to a chunkserver. pipeline/frame.go specifies
// their format.
type frameCounter struct {
	net.Conn
	c      *cluster
	header []byte // of the current frame, so far
	body   int    // bytes left until the next header
}

func (f *frameCounter) Write(p []byte) (int, error) {
	const headerSize = 80
	for rest := p; len(rest) > 0; {
		n := min(len(rest), f.body)
		if f.body -= n; n == 0 {
			n = min(len(rest), headerSize-len(f.header))
			f.header = append(f.header, rest[:n]...)
		}
		if rest = rest[n:]; len(f.header) == headerSize {
			f.count(f.header)
			f.header = f.header[:0]
		}
	}
	return f.Conn.Write(p)
}

func (f *frameCounter) count(header []byte) {
	const kindWrite, kindRead, kindSync, flagSync = 1, 3, 4, 2
	if string(header[:3]) != "DFP" {
		f.c.t.Errorf("not a frame: %q", header)
	}
	kind, length := header[4], int(binary.LittleEndian.Uint64(header[48:]))
	f.body = int(binary.LittleEndian.Uint32(header[64:]))
	if id := binary.LittleEndian.Uint64(header[8:]); id == 0 { // the handshake
		return
	}
	if kind == kindSync || header[5]&flagSync != 0 {
		f.c.add(syncs, 1)
	}
	switch kind {
	case kindWrite:
		f.body += length
		f.c.add(writes, 1)
		f.c.add(bytesWritten, length)
	case kindRead:
		f.c.add(reads, 1)
		f.c.add(bytesRead, length)
	case kindSync:
	default:
		f.c.add(otherFrames, 1)
	}
}
