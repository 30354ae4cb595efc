package openfile

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/atime"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/datarpc"
	"github.com/distrifs/distrifs/client/internal/filelock"
	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/client/internal/replica"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/session/sessiontest"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/internal/hostflags"
	"github.com/distrifs/distrifs/internal/invariant/invarianttest"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/memcluster"
)

func TestMain(m *testing.M) {
	pipeline.PoisonBuffers(true) // a use after release then returns wrong bytes
	invarianttest.Main(m)
}

// fixture is a Table without leases on an in-memory cluster. Nothing commits periodically.
type fixture struct {
	*Table
	t        *testing.T
	cluster  *memcluster.Cluster
	sessions *session.Manager
}

func newFixture(t *testing.T, opts memcluster.Options) *fixture {
	const timeout = 5 * time.Second
	ctx, log := t.Context(), slog.New(slog.DiscardHandler)
	f := &fixture{t: t, cluster: memcluster.Start(t, opts)}
	f.sessions = session.New(sessiontest.Config(t, f.cluster.Conn()))
	sessiontest.Run(t, f.sessions, session.Handler{})

	var workers sync.WaitGroup
	data := pipeline.NewClient(pipeline.ClientOptions{Dial: f.cluster.Dial})
	t.Cleanup(func() { data.Close(); workers.Wait() })
	cache := metacache.New(ctx, metacache.Config{})
	master := &datarpc.Master{Sessions: f.sessions, Cache: cache, Atimes: atime.New(time.Now)}
	f.Table = New(Config{
		ReadAhead: 8 << 20, ReadBuffer: 16 << 20, WriteBuffer: 8 << 20, IOTimeout: timeout, AttrTTL: time.Second,
		Session: f.sessions, Master: master, Cache: cache, Queue: writeback.New(timeout, log),
		Locks: filelock.NewTable(), Chains: data, Chunks: chunkmap.New(master, log, 0),
		Replicas: replica.New(replica.Config{Transport: data, Cluster: f.sessions, Master: master, Background: ctx, Go: workers.Go, Logger: log}),
		Atimes:   master.Atimes, Background: ctx, Go: workers.Go, Logger: log,
	})
	return f
}

// create returns a new file, open for reading and writing.
func (f *fixture) create(name string) *Handle {
	f.t.Helper()
	flags := uint32(os.O_RDWR)
	reply, _, err := session.Mutate(f.t.Context(), f.sessions, fstypes.Cred{}, "create", proto.Ref{Text: name}, func(ctx context.Context, who *pb.Caller) (*pb.CreateReply, error) {
		return f.sessions.Master().Create(ctx, &pb.CreateRequest{
			Caller: who, Parent: uint64(proto.RootInode), Name: []byte(name), Mode: 0o644,
			Open: true, Flags: hostflags.ToWire(flags), Assign: true,
		})
	})
	must(f.t, err)
	attr := wire.Attr(reply.Attr)
	return f.Acquire(attr.Inode).OpenNew(fstypes.Cred{}, flags, attr, chunkmap.FromWire(reply.Chunk), writeback.Mark{})
}

func (f *fixture) write(h *Handle, p []byte, off int64) {
	f.t.Helper()
	if n, err := h.Write(f.t.Context(), Write{Data: p, Offset: off}); n != len(p) || err != nil {
		f.t.Fatalf("write of %d bytes at %d: %d, %v", len(p), off, n, err)
	}
}

// want checks the whole content of a file.
func (f *fixture) want(h *Handle, want []byte) {
	f.t.Helper()
	got := make([]byte, len(want)+1)
	if n, err := h.Read(f.t.Context(), got, 0); err != io.EOF || !bytes.Equal(got[:n], want) {
		f.t.Fatalf("read %d bytes (%v) that are not the %d written", n, err, len(want))
	}
}

// committedSize asks the master.
func (f *fixture) committedSize(h *Handle) uint64 {
	f.t.Helper()
	attr, err := f.cfg.Master.GetAttr(f.t.Context(), h.Inode())
	must(f.t, err)
	return attr.Size
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func noise(seed byte, n int) []byte {
	p := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(p)
	return p
}
