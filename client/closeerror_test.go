package client

import (
	"errors"
	"fmt"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/memcluster"
)

func TestChildsCloseDoesNotHideAWriteError(t *testing.T) { // L10
	synctest.Test(t, func(t *testing.T) {
		const child, writer = 1, 2
		cluster := memcluster.Start(t, memcluster.Options{})
		f := create(t, connect(t, cluster), "/f")
		cluster.Hook(failing("AssignChunk", proto.NoSpace))
		mustWrite(t, f, noise(1, 1000), 3<<20)
		wantKind(t, "the child's close", f.FlushFor(t.Context(), child), proto.NoSpace)
		wantKind(t, "the writer's close", f.FlushFor(t.Context(), writer), proto.NoSpace)
		wantKind(t, "fsync", f.Sync(t.Context()), proto.NoSpace)
		must(t, f.FlushFor(t.Context(), writer))
	})
}

// In real time, the periodic commit could save some files before their close.
func TestLateErrorsOfAsynchronousCloses(t *testing.T) { synctest.Test(t, testLateErrors) }

func testLateErrors(t *testing.T) {
	cluster := memcluster.Start(t, memcluster.Options{LeaseTime: time.Minute, Replicas: 1})
	ctx, c := t.Context(), connect(t, cluster)
	held := make(chan struct{})
	var files []*File
	for i := range 65 {
		f := create(t, c, fmt.Sprint("/", i))
		mustWrite(t, f, noise(1, 10), 0)
		files = append(files, f)
	}
	cluster.Hook(func(called string, _ any, after bool) error {
		if called == "Commit" && !after {
			<-held
			return proto.NoSpace
		}
		return nil
	})
	for i, f := range files {
		if started := f.h.StartFlush(); started != (i < 64) {
			t.Errorf("close %d is asynchronous: %v", i, started)
		}
	}
	close(held)
	for _, f := range files[:64] {
		must(t, f.Close())
	}
	wantKind(t, "the close that waits", files[64].Close(), proto.NoSpace)
	if n := c.files.FailedCloses(); n != 64 {
		t.Errorf("%d failed closes, want 64", n)
	}
	wantKind(t, "rename", c.RenamePath(ctx, "/0", "/good"), proto.NoSpace)
	f, err := c.OpenFile(ctx, "/0", os.O_RDONLY, 0)
	must(t, err)
	wantKind(t, "the next fsync", f.Sync(ctx), proto.NoSpace)
	must(t, errors.Join(f.Sync(ctx), f.Close(), c.RenamePath(ctx, "/0", "/known")))

	f, err = c.OpenFile(ctx, "/1", os.O_WRONLY|os.O_TRUNC, 0)
	must(t, err)
	must(t, errors.Join(f.Close(), c.RenamePath(ctx, "/1", "/rewritten")))

	wantKind(t, "a sync of the client", c.Sync(ctx), proto.NoSpace)
	must(t, c.Sync(ctx))
}
