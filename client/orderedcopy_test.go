package client

import (
	"bytes"
	"context"
	"io"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/memcluster"
)

func contentOf(t *testing.T, c *Client, name string) []byte {
	t.Helper()
	f, err := c.Open(t.Context(), name)
	must(t, err)
	defer f.Close()
	data, err := io.ReadAll(f)
	must(t, err)
	return data
}

// What another client sees after each step is what a kill at that point would leave.
func TestUnfinishedCopyIsAPrefix(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newBusyCluster(t, 2<<20)
		c, other, observer := connect(t, cluster), connect(t, cluster), connect(t, cluster)
		data, local := noise(1, 6<<20+5), filepath.Join(t.TempDir(), "file")
		must(t, os.WriteFile(local, data, 0o644))
		must(t, c.Upload(t.Context(), local, "/source", TransferOptions{}))
		for name, run := range map[string]func(context.Context, TransferOptions) error{
			"/up":   func(ctx context.Context, o TransferOptions) error { return c.Upload(ctx, local, "/up", o) },
			"/copy": func(ctx context.Context, o TransferOptions) error { return c.Copy(ctx, "/source", other, "/copy", o) },
			".down": func(ctx context.Context, o TransferOptions) error {
				return c.Download(ctx, "/source", local+".down", o)
			},
		} {
			check := func() {
				got, err := os.ReadFile(local + name)
				if err != nil {
					got = contentOf(t, observer, name)
				}
				if !bytes.HasPrefix(data, got) {
					t.Errorf("%s: its %d bytes are no prefix of the source", name, len(got))
				}
			}
			ctx, cancel := context.WithCancel(t.Context())
			err := run(ctx, TransferOptions{Progress: func(done, _ int64) {
				if check(); done >= 3<<20 {
					cancel()
				}
			}})
			cancel()
			wantKind(t, name, err, proto.Interrupted)
			check()
		}
	})
}

// failFirstChunk makes all writes to the next chunk that is written fail.
func failFirstChunk(cluster *memcluster.Cluster) {
	var first atomic.Pointer[uuid.UUID]
	for _, n := range cluster.Nodes {
		n.Hook(func(op string, chunk uuid.UUID, _ uint64, _ int) error {
			if op == "write" && (first.CompareAndSwap(nil, &chunk) || *first.Load() == chunk) {
				return proto.NoSpace
			}
			return nil
		})
	}
}

func TestCopyWithAFailedChunkDoesNotLookWhole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.Start(t, memcluster.Options{})
		c := connect(t, cluster, func(o *Options) { o.WriteBuffer = minBuffer })
		data, local := noise(1, 12<<20), filepath.Join(t.TempDir(), "file")
		must(t, os.WriteFile(local, data, 0o644))
		must(t, c.Upload(t.Context(), local, "/source", TransferOptions{}))

		failFirstChunk(cluster)
		wantKind(t, "upload", c.Upload(t.Context(), local, "/up", TransferOptions{}), proto.NoSpace)
		if got := contentOf(t, c, "/up"); !bytes.HasPrefix(data, got) {
			t.Errorf("the %d bytes uploaded are no prefix of the source", len(got))
		}

		failFirstChunk(cluster)
		src, err := c.Open(t.Context(), "/source")
		must(t, err)
		dst := create(t, c, "/range")
		if _, err = src.CopyRange(t.Context(), dst, 1, 0, int64(len(data))); err == nil {
			err = dst.Close()
		}
		wantKind(t, "CopyRange or Close", err, proto.NoSpace)
	})
}
