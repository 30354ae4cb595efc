package client

import (
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/memcluster"
)

func TestErrorsOfAFileOpenedByNameHaveItsPath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		named := func(what, path string, err error) {
			t.Helper()
			if e, ok := err.(*proto.Error); !ok || !strings.HasPrefix(e.Subject, path) {
				t.Errorf("%s: got %v, want an error about %s", what, err, path)
			}
		}
		ctx, cluster := t.Context(), memcluster.Start(t, memcluster.Options{})
		from, _ := written(t, cluster, 1000)
		to := create(t, from.c, "/to")
		for _, node := range cluster.Nodes {
			node.CorruptAll()
		}
		_, err := from.Read(make([]byte, 10))
		named("read", "/f", err)
		_, err = from.CopyRange(ctx, to, 1, 0, 10)
		named("copy a range", "/f", err)
		named("download", "/f", from.c.Download(ctx, "/f", filepath.Join(t.TempDir(), "f"), TransferOptions{}))
		_, err = from.Write([]byte("x"))
		named("write to a read-only file", "/f", err)
		_, err = from.Seek(-1, 0)
		named("seek", "/f", err)
		_, err = from.SetLock(ctx, Lock{Start: 2, End: 1}, false)
		named("lock", "/f", err)

		cluster.Hook(failing("AssignChunk", proto.NoSpace))
		mustWrite(t, to, noise(1, 1000), 3<<20)
		named("sync", "/to", to.Sync(ctx))
	})
}
