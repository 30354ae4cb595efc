package client

import (
	"testing"

	"github.com/distrifs/distrifs/client/clienttest"
	"github.com/distrifs/distrifs/proto"
)

func TestChildsCloseDoesNotHideAWriteError(t *testing.T) { // L10
	const child, writer = 1, 2
	cluster := clienttest.New(t, clienttest.Options{})
	f := create(t, connect(t, cluster), "/f")
	cluster.Hook(failing("AssignChunk", proto.NoSpace))
	mustWrite(t, f, noise(1, 1000), 3<<20)
	wantKind(t, "the child's close", f.FlushFor(t.Context(), child), proto.NoSpace)
	wantKind(t, "the writer's close", f.FlushFor(t.Context(), writer), proto.NoSpace)
	wantKind(t, "fsync", f.Sync(t.Context()), proto.NoSpace)
	must(t, f.FlushFor(t.Context(), writer))
}
