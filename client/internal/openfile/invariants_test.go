package openfile

import (
	"testing"
	"testing/synctest"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/invariant/invarianttest"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/memcluster"
)

func TestDirtyDataWithoutALeaseIsNoticed(t *testing.T) {
	cache := metacache.New(t.Context(), metacache.Config{Leases: true})
	cache.Established(&pb.Welcome{Session: 1, LeaseMs: 1000}, boottime.Now(), false)
	h := &Handle{ino: &Inode{Config: &Config{Cache: cache}, id: 5, writing: newToken()}}
	invarianttest.Fires(t, "without a write lease", func() {
		_, _ = h.buffer(t.Context(), Write{Data: []byte("x")}, fstypes.Pin{Held: true})
	})
}

func TestWrongFramesAreNoticed(t *testing.T) {
	for want, st := range map[string]*stream{
		"reflinked":      {loc: chunkmap.Location{Chunk: 7, Shared: true}, queue: []*extent{{seq: 1}}},
		"after extent 2": {loc: chunkmap.Location{Chunk: 7}, queue: []*extent{{seq: 2}, {seq: 1}}, next: 1},
		"after extent 3": {loc: chunkmap.Location{Chunk: 7}, queue: []*extent{{seq: 3}}, ackedSeq: 3},
	} {
		st.ino = &Inode{id: 5}
		invarianttest.Fires(t, want, st.send)
	}
}

func TestCommitOfUnacknowledgedDataIsNoticed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i := newFixture(t, memcluster.Options{}).create("file").ino
		i.mu.Lock()
		defer i.mu.Unlock()
		st := i.stream(0)
		st.loc.Chunk, st.uncommitted = 7, true
		invarianttest.Fires(t, "acknowledged nothing", func() { i.plan(commit.Flush) })
	})
}

func TestDirtyDataLastsUntilTheWriteBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, memcluster.Options{})
		h := f.create("file")
		f.write(h, []byte("x"), 0)
		if !f.HasDirtyData(h.Inode()) {
			t.Error("a buffered write is not dirty")
		}
		if f.WriteBack(h.Inode()); f.HasDirtyData(h.Inode()) {
			t.Error("it is still dirty after the write-back")
		}
	})
}
