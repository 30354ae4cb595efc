package client

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/client/clienttest"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

type syncCounter struct {
	dataPlane
	syncs atomic.Int32
}

func (d *syncCounter) Sync(ctx context.Context, chunk uuid.UUID, version proto.Version, chain []pipeline.Hop) error {
	d.syncs.Add(1)
	return d.dataPlane.Sync(ctx, chunk, version, chain)
}

func TestUnsyncedChunksAreBoundedAndSyncedOnce(t *testing.T) {
	c := connect(t, clienttest.New(t, clienttest.Options{}))
	data := &syncCounter{dataPlane: c.data}
	c.data, c.unsynced.limit = data, 7
	const files = 20
	for k := range files {
		f := create(t, c, fmt.Sprint("/", k))
		mustWrite(t, f, []byte("x"), 0)
		must(t, f.Close())
		if n := len(c.unsynced.beyond(0)); n > 2*c.unsynced.limit {
			t.Fatalf("%d chunks are remembered", n)
		}
	}
	for range 2 {
		must(t, c.Sync(t.Context()))
		if n := data.syncs.Load(); n != files {
			t.Errorf("%d syncs for %d closed files", n, files)
		}
	}
}
